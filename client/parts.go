package client

import (
	"context"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/cache"
	"dfs/client/fetch"
	"dfs/internal/budget"
	"dfs/internal/wait"
)

// newFS makes the parts of a client. This file has all that they know of each other beyond their imports.
func newFS(cfg Config) *FS {
	lf := &life{logger: cfg.Logger, clock: cfg.Clock, now: cfg.Now, opTimeout: cfg.OpTimeout, journal: cfg.Journal}
	lf.ctx, lf.cancel = context.WithCancel(context.Background()) //nolint:tidy // the FS outlives the call that made it; Close ends it
	fs := &FS{cfg: cfg, life: lf, ctx: lf.ctx, memory: budget.New(cfg.DirtyBytes, nil), watched: wait.NewKick(), files: openFiles{
		flushing: wait.NewKick(), inodes: map[dfs.Ino]*inode{}, lostWrites: map[dfs.Ino]error{}, dirty: map[*inode]bool{},
		released: map[dfs.Ino]bool{}, unnamed: map[dfs.Ino]struct{}{},
	}}
	fs.atimes.wake, fs.atimes.times = wait.NewKick(), map[dfs.Ino]dfs.Time{}
	fs.link = newLink(lf, cfg.Masters, cfg.Dialer, cfg.Host, linkEvents{expired: fs.replace, newMap: fs.passMap, orphans: fs.noteOrphans, receipt: fs.receiptFor})
	fs.leases = newLeases(lf, fs.leaseUsers(), &fs.advice)
	fs.kernel = newKernelCache(lf, fs.leases, fs.link.leaderTime, fs.advice.turnWithin)
	fs.changes = newChangeQueue(lf, fs.link, fs.leases, queueEvents{
		pending: cfg.OnPending, orphans: fs.noteOrphans, differ: fs.invalidateOpen, unknown: fs.kernel.forget, closed: fs.files.notOpen, alsoWants: fs.want,
	})
	fs.locks = newLockTable(lf, fs.link, fs.leases, fs.changes, fs.loseLocksOf)
	fs.grants = newGrants(lf, fs.link, fs.leases)
	var sharedCache *cache.Cache
	if cfg.Shared != nil {
		fs.memory, sharedCache = budget.New(cfg.DirtyBytes, cfg.Shared.dirty), cfg.Shared.cache
	}
	shareMetadata(fs)
	fs.fetcher = fetch.New(fs.ctx, fetch.Config{
		Host: cfg.Host, OpTimeout: cfg.OpTimeout, CacheBytes: cfg.CacheBytes, Cache: sharedCache, Pool: fs.link.pool, Activity: &fs.life.activity, Logger: cfg.Logger,
		Map: fs.link.waitMap, Root: fs.Root, Revocation: fs.link.revocation, Peers: fs.link.peers,
	})
	fs.app = appender.New(appender.Config{Masters: masters{fs.link, fs}, Pool: fs.link.pool, Logger: cfg.Logger, Host: cfg.Host})
	fs.appenders.Store(&[]*appender.Appender{fs.app})
	return fs
}

// leaseUsers lets pages, grants and advice end in the same step as their leases.
//
// +checklocksignore: the table holds its lock when it ends leases
func (fs *FS) leaseUsers() leaseEvents {
	return leaseEvents{
		used: fs.link.rest.touch, revoked: fs.link.beatNow, extentBytes: fs.extents.used.Load,
		hasNames: func(folder dfs.Ino) bool { return fs.kernel.hasNames(folder) },
		detaching: func() {
			for n := range fs.leases.all() {
				fs.kernel.keptPages.note(n)
			}
		},
		detached: func() { fs.grants.dropAll() },
		ending: func(n *cachedInode) {
			fs.kernel.keptPages.end(n, fs.leases.remaining() > 0)
			fs.advice.forget(n.ino)
		},
		allEnded: func() {
			fs.kernel.keptPages.endAll()
			fs.advice.forgetAll()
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
