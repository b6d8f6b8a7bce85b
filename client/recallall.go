package client

import (
	"time"

	"dfs"
	"dfs/client/internal/queue"
	"dfs/proto/metapb"
)

// This file answers the recalls that name no inode.

// features is what this client understands.
const features = uint32(metapb.Feature_FEATURE_RECALL_KINDS | metapb.Feature_FEATURE_TURNS | metapb.Feature_FEATURE_QUOTAS | metapb.Feature_FEATURE_REGAIN | metapb.Feature_FEATURE_PROTECTIONS | metapb.Feature_FEATURE_CLASSES)

// holdMax ends a hold whose RESUME was lost. The leader waits a minute for mounts.
const holdMax = 70 * time.Second

// Rules returns what the cluster has begun to use.
func (fs *FS) Rules() dfs.Rules { return fs.link.Rules() }

// answerFlushAll sends the leader all changes and bytes, and says so. It does not answer if that fails.
func (fs *FS) answerFlushAll(number uint64) {
	if fs.estate.Load().await() != nil {
		return
	}
	ctx, cancel := fs.life.Bound(fs.ctx)
	defer cancel()
	all, errs := fs.submitAll(ctx, true)
	if len(errs) == 0 && len(all) > 0 {
		unflushed := func(in *inode, seq uint64) (dfs.Ino, bool) { return in.ino, !in.file.Done(seq) }
		defer queue.ReportUnflushed(ctx, fs.changes, number, all, unflushed)()
	}
	if err := fs.awaitAll(ctx, all, errs); err != nil {
		if fs.ctx.Err() == nil {
			fs.cfg.Logger.Warn("cannot write everything back for the leader", "err", err)
		}
		return
	}
	cancel()
	fs.link.SendReturn(&metapb.ReturnRequest{Flushed: number})
}

// answerReturnUnused returns the leases that programs have not used lately.
func (fs *FS) answerReturnUnused() { fs.returnLeases(fs.evict(fs.leases.Unused())...) }

// ServeOnly promises that the caller changes nothing outside a folder from now on. The leader then leaves the client alone when
// it creates snapshots of other folders. If the folder is in a snapshot, no later snapshot takes its place, and the client
// caches its files.
func (fs *FS) ServeOnly(folder dfs.Ino) {
	fs.old.Serve(folder)
	fs.link.Beating.Wake()
}
