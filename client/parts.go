package client

import (
	"context"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/cache"
	"dfs/client/fetch"
	"dfs/client/internal/ahead"
	"dfs/client/internal/atime"
	"dfs/client/internal/budget"
	"dfs/client/internal/closes"
	"dfs/client/internal/kernel"
	"dfs/client/internal/lease"
	"dfs/client/internal/local"
	"dfs/client/internal/locks"
	"dfs/client/internal/queue"
	"dfs/client/internal/quota"
	"dfs/client/internal/session"
	"dfs/client/internal/snapshot"
	"dfs/internal/wait"
)

// newFS makes the parts of a client. This file has all that they know of each other beyond their imports.
func newFS(cfg Config) *FS {
	fs := &FS{cfg: cfg, memory: budget.New(cfg.DirtyBytes, nil), watched: wait.NewKick(), files: openFiles{
		flushing: wait.NewKick(), inodes: map[dfs.Ino]*inode{}, dirty: map[*inode]bool{},
		released: map[dfs.Ino]bool{}, unnamed: map[dfs.Ino]struct{}{},
	}}
	lf := &fs.life
	lf.Logger, lf.Clock, lf.Now, lf.OpTimeout = cfg.Logger, cfg.Clock, cfg.Now, cfg.OpTimeout
	lf.Journal.Store(cfg.Journal)
	lf.Ctx, lf.Cancel = context.WithCancel(context.Background()) //nolint:tidy // the FS outlives the call that made it; Close ends it
	fs.ctx = lf.Ctx
	fs.link = session.NewLink(lf, cfg.Masters, cfg.Dialer, cfg.Host, session.Events{Expired: fs.replace, NewMap: fs.passMap, Orphans: fs.noteOrphans, Receipt: fs.receiptFor})
	lf.Rates.Gateway, lf.Rates.Hurry, lf.Rates.Waited = cfg.Gateway, fs.link.BeatNow, lf.Activity.Limited
	fs.leases = lease.NewTable(lf, fs.leaseUsers(), &fs.advice)
	fs.kernel = kernel.New(lf, fs.leases, fs.link.LeaderTime, fs.advice.TurnWithin)
	fs.changes = queue.New(lf, fs.link, fs.leases, queue.Events{
		Pending: cfg.OnPending, Orphans: fs.noteOrphans, Differ: fs.invalidateOpen, Lost: fs.loseChange,
		Unknown: fs.kernel.Forget, Closed: fs.files.notOpen, AlsoWants: fs.ahead.Want, HasNames: fs.kernel.HasNames, Yield: fs.yield,
	})
	fs.locks = locks.NewTable(lf, fs.link, fs.leases, fs.changes, fs.loseLocksOf)
	fs.grants = quota.New(lf, fs.link, fs.leases)
	var sharedCache *cache.Cache
	if cfg.Shared != nil {
		fs.memory, sharedCache = budget.New(cfg.DirtyBytes, cfg.Shared.dirty), cfg.Shared.cache
	}
	shareMetadata(fs)
	fs.fetcher = fetch.New(fs.ctx, fetch.Config{
		Host: cfg.Host, OpTimeout: cfg.OpTimeout, CacheBytes: cfg.CacheBytes, Cache: sharedCache, Pool: fs.link.Pool, Activity: &fs.life.Activity, Logger: cfg.Logger,
		Map: fs.link.WaitMap, Root: fs.Root, Revocation: fs.link.Revocation, Peers: fs.link.Peers, Rates: &lf.Rates,
	})
	fs.app = appender.New(appender.Config{Masters: masters{fs.link, fs}, Skipped: fs.link.ReportSkipped, Pool: fs.link.Pool, Logger: cfg.Logger, Host: cfg.Host})
	fs.appenders.Store(&[]*appender.Appender{fs.app})
	fs.old, fs.atimes = snapshot.New(fs.link, fs.leases, fs.changes, fs.kernel.Present), atime.New(lf, fs.link, fs.changes, fs.sentAtime)
	fs.files.closes = closes.New(lf, fs.link, fs.changes)
	fs.here = local.Changer{Link: fs.link, Leases: fs.leases, Changes: fs.changes, Grants: fs.grants, Advice: &fs.advice}
	fs.ahead = ahead.Follower{Link: fs.link, Leases: fs.leases, Changes: fs.changes, Fetcher: fs.fetcher, Old: fs.old, Advice: &fs.advice, NoteAttr: fs.noteAttr}
	return fs
}

// leaseUsers lets pages, grants and advice end in the same step as their leases.
//
// +checklocksignore: the table holds its lock when it ends leases
func (fs *FS) leaseUsers() lease.Events {
	return lease.Events{
		Used: fs.link.Rest.Touch, Revoked: fs.link.BeatNow, ExtentBytes: fs.extents.Used.Load,
		HasNames: func(folder dfs.Ino) bool { return fs.kernel.HasNames(folder) },
		Detaching: func() {
			for n := range fs.leases.All() {
				fs.kernel.KeptPages.Note(n)
			}
		},
		Detached: func() { fs.grants.DropAll() },
		Ending: func(n *lease.Entry) {
			fs.kernel.KeptPages.End(n, fs.leases.Remaining() > 0)
			fs.advice.Forget(n.Ino)
		},
		AllEnded: func() {
			fs.kernel.KeptPages.EndAll()
			fs.advice.ForgetAll()
		},
	}
}

// passMap hands a new cluster map to the parts that talk to chunk servers.
func (fs *FS) passMap(m *dfs.ClusterMap) {
	fs.fetcher.Disk().NoteMap(m)
	for _, a := range *fs.appenders.Load() {
		a.SetMap(m)
	}
}
