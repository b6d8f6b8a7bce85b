package client

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/internal/activity"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// reportEvery is the time between two reports, while an admin watches.
const reportEvery = time.Second

// Activity returns what counts the requests of a mount, for dfs top and dfs trace. It is for package fuse.
func (fs *FS) Activity() *activity.Recorder { return &fs.life.activity }

// chunkWait is a wait until the chunk servers have the pieces of a file.
type chunkWait struct {
	activity.Waiting
	in   *inode
	ctx  context.Context
	disk time.Duration // of the file before the wait
}

// waitForChunks begins such a wait of the operation in ctx.
func (in *inode) waitForChunks(ctx context.Context) chunkWait {
	return chunkWait{in.fs.life.activity.Wait(ctx, activity.Chunks), in, ctx, in.file.DiskTime()}
}

// End ends the wait.
func (w chunkWait) End() {
	w.in.fs.life.activity.Disk(w.ctx, w.in.file.DiskTime()-w.disk)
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
		reporter := activity.Reporter{Recorder: &fs.life.activity, Find: fs.leases.findPlaces}
		for watched := true; watched && wait.For(fs.ctx, reportEvery); {
			watched = fs.life.activity.Watched()
			if report := reporter.Next(time.Until(fs.link.leaderTime())); report != nil && watched {
				fs.report(report)
			}
		}
	}
}

func (fs *FS) report(report *metapb.Activity) {
	ctx, cancel := context.WithTimeout(fs.ctx, 2*reportEvery)
	defer cancel()
	report.Session = uint64(fs.link.current.Load().id)
	if err := fs.link.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := metapb.NewMetaClient(conn).ReportActivity(ctx, report)
		return err
	}); err != nil {
		fs.cfg.Logger.Debug("a report for dfs top is lost", "err", err)
	}
}

// findPlaces looks for inodes among the cached names. It unlocks now and then, so that programs go on.
func (l *leases) findPlaces(places map[dfs.Ino]activity.Place) {
	const step = 1024
	l.mu.Lock()
	defer l.mu.Unlock()
	looked := 0
	pause := func() {
		if looked++; looked%step == 0 {
			l.mu.Unlock()
			time.Sleep(50 * time.Microsecond)
			l.mu.Lock()
		}
	}
	for folder, n := range l.inodes {
		for name, ino := range n.names {
			if _, wanted := places[ino]; wanted {
				places[ino] = activity.Place{Folder: folder, Name: name}
			}
			pause()
		}
		pause()
	}
}
