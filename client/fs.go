package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/cache"
	"dfs/client/fetch"
	"dfs/client/internal/ahead"
	"dfs/client/internal/atime"
	"dfs/client/internal/budget"
	"dfs/client/internal/closes"
	"dfs/client/internal/data"
	"dfs/client/internal/kernel"
	"dfs/client/internal/lease"
	"dfs/client/internal/lifecycle"
	"dfs/client/internal/local"
	"dfs/client/internal/locks"
	"dfs/client/internal/loss"
	"dfs/client/internal/predict"
	"dfs/client/internal/queue"
	"dfs/client/internal/quota"
	"dfs/client/internal/session"
	"dfs/client/internal/snapshot"
	"dfs/internal/wait"
)

// FS is a file system as one client sees it. Safe for concurrent use.
type FS struct {
	cfg  Config
	life lifecycle.Life
	ctx  context.Context // that of life

	link    *session.Link
	leases  *lease.Table
	changes *queue.Queue
	locks   *locks.Table
	grants  *quota.Grants
	kernel  *kernel.Cache
	advice  predict.Advisor // +checklocks:leases.mu

	app       *appender.Appender
	appenders atomic.Pointer[[]*appender.Appender] // app, and that of a gateway. They follow the sessions and the maps
	fetcher   *fetch.Fetcher
	extents   data.ExtentCache
	memory    *budget.Budget // of dirty bytes

	files     openFiles
	here      local.Changer
	ahead     ahead.Follower
	old       *snapshot.Cache
	returning returnQueue
	trashes   trashRules
	atimes    *atime.Times
	watched   wait.Kick              // wakes reportLoop
	estate    atomic.Pointer[Estate] // that is not settled yet
}

// openFiles has the inodes that are open or have uncommitted bytes.
type openFiles struct {
	flushing  wait.Kick       // wakes flushLoop
	syncedNew atomic.Int64    // Config.Clock at the last fsync of a new file
	losses    loss.Ledger     // that no fsync has reported
	closes    *closes.Reports // for the change feed

	mu        sync.RWMutex
	inodes    map[dfs.Ino]*inode
	dirty     map[*inode]bool      // with dirty bytes
	released  map[dfs.Ino]bool     // closed for the last time, and the leader has not heard of it
	unnamed   map[dfs.Ino]struct{} // without a name, not open, and known to the kernel
	releasing map[dfs.Ino]bool     // released, in the heartbeat under way
	beatDone  chan struct{}        // closed when that heartbeat is over
	closed    bool                 // the client is
}

// notOpen removes the open ones from some inodes.
func (o *openFiles) notOpen(inos []dfs.Ino) []dfs.Ino {
	o.mu.RLock()
	defer o.mu.RUnlock()
	return slices.DeleteFunc(inos, func(ino dfs.Ino) bool { return o.inodes[ino] != nil && o.inodes[ino].opens > 0 })
}

// Dial connects to the cluster and opens a session.
func Dial(ctx context.Context, cfg Config) (*FS, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	fs := newFS(cfg)
	ctx, cancel := fs.life.Bound(ctx)
	defer cancel()
	err := fs.enroll(ctx)
	if err != nil {
		fs.stop()
		return nil, err
	}
	s, err := fs.openSession(ctx)
	if err != nil {
		fs.stop()
		return nil, err
	}
	if k := fs.cfg.Keys.Of(fs.link.Pool.Cluster()); k != nil {
		fs.cfg.Restrict |= k.Restrict // the leader does so too
	}
	fs.link.ReadOnly = fs.cfg.Restrict&dfs.ReadOnly != 0
	fs.link.Current.Store(s)
	if err := startDiskCache(fs); err != nil {
		_ = fs.link.CloseSession(ctx, fs.app.Empty) // else it expires
		fs.stop()
		return nil, err
	}
	fs.link.BeatAt.Store(fs.cfg.Clock())
	fs.app.Reset(s.ID)
	fs.life.Tasks.Go(func() {
		fs.fetcher.Disk().NoteMap(fs.link.Cluster.Load()) // that map may be older than the cache
		fs.link.WatchLoop()
	})
	fs.life.Tasks.Go(fs.followSecurity)
	fs.life.Tasks.Go(fs.beatLoop)
	fs.life.Tasks.Go(fs.changes.Run)
	fs.life.Tasks.Go(fs.recallLoop)
	fs.life.Tasks.Go(fs.evictLoop)
	fs.life.Tasks.Go(fs.flushLoop)
	fs.life.Tasks.Go(fs.atimes.Run)
	fs.life.Tasks.Go(fs.files.closes.Run)
	fs.life.Tasks.Go(fs.reportLoop)
	return fs, nil
}

// Close writes back all files, within Config.OpTimeout, and ends the session. The error says what
// could not be written.
func (fs *FS) Close() error {
	fs.files.mu.Lock()
	if fs.files.closed {
		fs.files.mu.Unlock()
		return nil
	}
	fs.files.closed = true
	fs.files.mu.Unlock()
	ctx, cancel := fs.life.Bound(fs.ctx)
	defer cancel()
	err := fs.Sync(ctx)
	if aerr := fs.atimes.Send(ctx); aerr != nil {
		fs.cfg.Logger.Debug("cannot send access times", "err", aerr)
	}
	fs.app.Seal()
	defer fs.leases.Detach() // later calls must not get answers from memory
	if cerr := fs.link.CloseSession(ctx, fs.app.Empty); cerr != nil && !IsRevoked(cerr) {
		fs.cfg.Logger.Warn("cannot close the session: the masters end it when it expires", "err", cerr)
	}
	fs.stop()
	return err
}

// stop ends all goroutines and connections.
func (fs *FS) stop() {
	fs.life.Cancel()
	if s := fs.link.Current.Load(); s != nil {
		s.Finish()
	}
	_ = fs.app.Close()
	_ = fs.link.Masters.Close()
	fs.fetcher.Wait()
	fs.life.Tasks.Wait()
	fs.fetcher.Close()
	if s := fs.cfg.Shared; s != nil {
		s.leave(fs)
	}
	if err := fs.link.Pool.Close(); err != nil {
		fs.cfg.Logger.Debug("closing connections", "err", err)
	}
}

// Sync writes back all files. It reports lost writes that no fsync or close has reported.
func (fs *FS) Sync(ctx context.Context) error {
	if err := fs.WriteBack(ctx); err != nil {
		return err
	}
	return fs.synced(ctx)
}

// WriteBack is Sync for callers that have not written the files: it leaves lost writes for the next
// Sync to report.
func (fs *FS) WriteBack(ctx context.Context) error {
	err := fs.writeBack(ctx, true)
	if err == nil {
		fs.files.closes.Flush(ctx)
	}
	return err
}

// writeBack is WriteBack. Without stores it leaves out what programs have stored in mappings, which may wait for a lease.
func (fs *FS) writeBack(ctx context.Context, stores bool) error {
	ctx, cancel := fs.life.Bound(ctx)
	defer cancel()
	all, errs := fs.submitAll(ctx, stores)
	return fs.awaitAll(ctx, all, errs)
}

// submitAll returns the sequence of the last piece of each file that has any.
func (fs *FS) submitAll(ctx context.Context, stores bool) (all map[*inode]uint64, errs []error) {
	all = map[*inode]uint64{}
	for _, in := range fs.snapshot() {
		if stores {
			if err := in.flushStores(ctx); err != nil {
				errs = append(errs, fmt.Errorf("inode %d: %w", in.ino, err))
			}
		}
		in.mu.Lock()
		if seq := in.submitLocked(); seq > 0 {
			all[in] = seq
		}
		in.mu.Unlock()
	}
	if len(all) > 0 {
		fs.app.Push()
		fs.changes.Hurry()
	}
	return all, errs
}

// awaitAll follows submitAll.
func (fs *FS) awaitAll(ctx context.Context, all map[*inode]uint64, errs []error) error {
	failed := len(errs)
	for in, seq := range all {
		if err := in.waitCommitted(ctx, seq); err != nil {
			failed++
			if len(errs) < 4 { // if the cluster does not answer, the errors are alike
				errs = append(errs, fmt.Errorf("inode %d: %w", in.ino, err))
			}
		}
	}
	if failed > 0 {
		return fmt.Errorf("cannot write back %d files: %w", failed, errors.Join(errs...))
	}
	return fs.changes.FlushInTime(ctx)
}

// Unwritten reports whether WriteBack has something to do.
func (fs *FS) Unwritten() bool { return fs.memory.InUse() > 0 || !fs.changes.Empty() }

// synced flushes the change queue, and reports lost changes and lost writes.
func (fs *FS) synced(ctx context.Context) error {
	if err := fs.changes.FlushInTime(ctx); err != nil {
		return err
	}
	return cmp.Or(fs.changes.ReportLost(), fs.files.losses.TakeAll())
}

// snapshot lists the inodes that are open or have uncommitted bytes.
func (fs *FS) snapshot() []*inode {
	fs.files.mu.RLock()
	defer fs.files.mu.RUnlock()
	all := make([]*inode, 0, len(fs.files.inodes))
	for _, in := range fs.files.inodes {
		all = append(all, in)
	}
	return all
}

// Stats is a client's use of resources, for metrics.
type Stats struct {
	Append     appender.Stats
	Cache      cache.Stats
	DirtyBytes int64
	Asked      uint64 // requests to the leader that change nothing
	Fetched    uint64 // reads of bytes from chunk servers, or from their files
	Direct     uint64 // those from files of chunk servers on this machine
	Inodes     int    // open, or with uncommitted bytes
	Session    dfs.SessionID
	Resting    bool   // see Config.RestAfter
	Leases     int    // on inodes
	Surprises  uint64 // changes made in memory that the leader has not made as expected: always 0

	FetchedBytes uint64 // that the reads of Fetched have returned
	Unforeseen   uint64 // reads of programs that no read-ahead had begun to fetch
	CommitWaits  uint64 // waits until the leader has the queued changes
	Recalls      uint64
	Timeouts     Timeouts

	MetadataBytes int64 // of cached names, attributes and extents
	MetadataLimit int64 // their present bound: see Config.MetadataBytes and Config.MetadataBound
}

// Timeouts counts how often a lease has gone without what it had waited for. Other clients cannot wait for ever.
type Timeouts struct {
	Pages  uint64 // the kernel had not dropped a file's pages: a mapping may have shown old bytes
	Writes uint64 // a write had not sent its next part: another client may have seen half of it
	Names  uint64 // a call held a folder's lock for a second or more, until the kernel's names had timed out: other clients have waited
}

// Stats returns the use so far.
func (fs *FS) Stats() Stats {
	fs.files.mu.RLock()
	n := len(fs.files.inodes)
	fs.files.mu.RUnlock()
	st := Stats{Append: fs.app.Stats(), DirtyBytes: fs.memory.InUse(), Inodes: n, Resting: fs.link.Rest.Asleep.Load()}
	if s := fs.link.Current.Load(); s != nil {
		st.Session = s.ID
	}
	counts := fs.leases.Counts()
	st.Leases, st.Timeouts = counts.Inodes, Timeouts{Pages: fs.kernel.LateDrops.Load(), Writes: counts.LateParts, Names: fs.kernel.LateNames.Load()}
	st.MetadataBytes, st.MetadataLimit = counts.Bytes+fs.extents.Used.Load(), fs.leases.Metadata.Load()
	read := fs.fetcher.Stats()
	st.Cache, st.Fetched, st.Direct = read.Cache, read.Fetched, read.Direct
	st.FetchedBytes, st.Unforeseen = read.Bytes, read.Unforeseen
	st.Asked, st.CommitWaits, st.Recalls = fs.link.Asked.Load(), fs.changes.CommitWaits.Load(), fs.returning.recalls.Load()
	st.Surprises = fs.changes.Mismatches.Load()
	return st
}

// ClusterMap returns the latest cluster map, nil before the first has arrived. The caller must not
// change it.
func (fs *FS) ClusterMap() *dfs.ClusterMap { return fs.link.Cluster.Load() }
