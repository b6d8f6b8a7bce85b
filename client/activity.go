package client

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/activity"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// reportEvery is the time between two reports, while an admin watches.
const reportEvery = time.Second

// Activity returns what counts the requests of a mount, for dfs top and dfs trace. It is for package fuse.
func (fs *FS) Activity() *activity.Recorder { return &fs.life.Activity }

// chunkWait is a wait until the chunk servers have the pieces of a file.
type chunkWait struct {
	activity.Waiting
	in   *inode
	ctx  context.Context
	disk time.Duration // of the file before the wait
}

// waitForChunks begins such a wait of the operation in ctx.
func (in *inode) waitForChunks(ctx context.Context) chunkWait {
	return chunkWait{in.fs.life.Activity.Wait(ctx, activity.Chunks), in, ctx, in.file.DiskTime()}
}

// End ends the wait.
func (w chunkWait) End() {
	w.in.fs.life.Activity.Disk(w.ctx, w.in.file.DiskTime()-w.disk)
	w.Waiting.End()
}

// reportLoop reports to the leader what programs do, while an admin watches.
func (fs *FS) reportLoop() {
	for {
		select {
		case <-fs.watched:
		case <-fs.ctx.Done():
			return
		}
		reporter := activity.Reporter{Recorder: &fs.life.Activity, Find: fs.leases.FindPlaces}
		for watched := true; watched && wait.For(fs.ctx, reportEvery); {
			watched = fs.life.Activity.Watched()
			if report := reporter.Next(time.Until(fs.link.LeaderTime())); report != nil && watched {
				fs.report(report)
			}
		}
	}
}

func (fs *FS) report(report *metapb.Activity) {
	ctx, cancel := context.WithTimeout(fs.ctx, 2*reportEvery)
	defer cancel()
	report.Session = uint64(fs.link.Current.Load().ID)
	if err := fs.link.Masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := metapb.NewMetaClient(conn).ReportActivity(ctx, report)
		return err
	}); err != nil {
		fs.cfg.Logger.Debug("a report for dfs top is lost", "err", err)
	}
}
