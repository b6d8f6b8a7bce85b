package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/cache"
	"dfs/client/fetch"
	"dfs/internal/activity"
	"dfs/internal/budget"
	"dfs/internal/era"
	"dfs/internal/polling"
	"dfs/internal/reach"
	"dfs/internal/skew"
	"dfs/internal/throttle"
	"dfs/internal/wait"
	"dfs/rpc"
)

// FS is a file system as one client sees it. Safe for concurrent use.
type FS struct {
	cfg          Config
	pool         *rpc.Pool
	masters      *rpc.Masters
	peers        *reach.Watcher
	app          *appender.Appender
	fetcher      *fetch.Fetcher
	extents      extentCache
	memory       *budget.Budget // of dirty bytes
	near         near
	polling      polling.Detector
	old          snapshotCache
	returning    returnQueue
	advice       advisor // +checklocks:leases.mu
	room         roomAsks
	rest         resting
	readThrottle throttle.Throttle
	activity     activity.Recorder
	watched      wait.Kick       // wakes reportLoop
	ctx          context.Context // ends at Close
	cancel       context.CancelFunc
	wg           sync.WaitGroup

	appenders atomic.Pointer[[]*appender.Appender] // app, and that of a gateway. They follow the sessions and the maps

	cluster     atomic.Pointer[dfs.ClusterMap] // nil before the first
	session     atomic.Pointer[session]
	root        atomic.Uint64          // see Root; 0: the root of the file system
	top         atomic.Uint64          // see ServeOnly
	metadata    atomic.Int64           // the present bound of Config.MetadataBytes: see shareMetadata
	estate      atomic.Pointer[Estate] // that is not settled yet
	journaled   atomic.Bool            // Config.Journal is this client's: see Estate
	topSnapshot atomic.Uint64          // the number of the snapshot that top is in; 0: not known yet
	leases      *leases
	changes     *changeQueue
	atimes      atimes
	skew        skew.Skew
	progress    era.Watch
	beatAt      atomic.Int64  // Config.Clock before the last heartbeat that was answered
	syncedNew   atomic.Int64  // Config.Clock at the last fsync of a new file
	lockIDs     atomic.Uint64 // numbers open files and owners of locked names
	asked       atomic.Uint64 // requests to the leader that change nothing
	commitWaits atomic.Uint64 // see Stats
	recalls     atomic.Uint64
	mismatches  atomic.Uint64 // changes that the leader has not made as expected
	invalidator atomic.Pointer[Invalidator]
	names       kernelNames
	keepsNamed  atomic.Bool // the leader grants leases again on folders whose names the kernel has
	trashes     trashes
	ruleBits    atomic.Uint32         // dfs.Rules
	holdUntil   atomic.Int64          // Config.Clock until which a snapshot may be under way: see metapb.Recall.hold
	full        atomic.Bool           // the masters have no room for new names: the client asks for each
	revoked     atomic.Pointer[error] // the refusal of the last heartbeat, if that was because the certificate is revoked
	flushing    wait.Kick             // wakes flushLoop
	beating     wait.Kick             // wakes beatLoop
	mapSecures  wait.Kick             // wakes followSecurity

	renewMu sync.Mutex
	renewal *renewal // under way; nil: there is none
	leaving bool     // the session is being closed: the client opens no other one

	mu         sync.RWMutex
	inodes     map[dfs.Ino]*inode   // open, or with uncommitted bytes
	dirty      map[*inode]bool      // with dirty bytes
	lostWrites map[dfs.Ino]error    // that no fsync or close has reported
	released   map[dfs.Ino]bool     // closed for the last time, and the leader has not heard of it
	unnamed    map[dfs.Ino]struct{} // without a name, not open, and known to the kernel
	releasing  map[dfs.Ino]bool     // released, in the heartbeat under way
	beatDone   chan struct{}        // closed when that heartbeat is over
	closed     bool
}

// Dial connects to the cluster and opens a session.
func Dial(ctx context.Context, cfg Config) (*FS, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	fs := &FS{
		cfg: cfg, pool: rpc.NewPool(0, cfg.Dialer),
		memory:   budget.New(cfg.DirtyBytes, nil),
		flushing: wait.NewKick(), beating: wait.NewKick(), mapSecures: wait.NewKick(), watched: wait.NewKick(),
		inodes: map[dfs.Ino]*inode{}, lostWrites: map[dfs.Ino]error{}, dirty: map[*inode]bool{}, released: map[dfs.Ino]bool{}, unnamed: map[dfs.Ino]struct{}{},
	}
	fs.atimes.wake, fs.atimes.times = wait.NewKick(), map[dfs.Ino]dfs.Time{}
	fs.leases, fs.changes = newLeases(fs), newChangeQueue(fs)
	var sharedCache *cache.Cache
	if cfg.Shared != nil {
		fs.memory, sharedCache = budget.New(cfg.DirtyBytes, cfg.Shared.dirty), cfg.Shared.cache
	}
	shareMetadata(fs)
	fs.masters = rpc.NewMasters(fs.pool, cfg.Masters, cfg.Logger)
	fs.masters.Shun(func(id dfs.NodeID) bool { return fs.cluster.Load().Revoked(uint64(id)) })
	fs.ctx, fs.cancel = context.WithCancel(context.Background()) //nolint:tidy // the FS outlives the call that made it; Close ends it
	fs.peers = newWatcher(fs)
	fs.wg.Go(func() { fs.peers.Run(fs.ctx) })
	fs.rest.beating = fs.beating
	fs.rest.end(fs.ctx)
	fs.fetcher = fetch.New(fs.ctx, fetch.Config{
		Host: cfg.Host, OpTimeout: cfg.OpTimeout, CacheBytes: cfg.CacheBytes, Cache: sharedCache, Pool: fs.pool, Activity: &fs.activity, Logger: cfg.Logger,
		Map: fs.waitMap, Root: fs.Root, Revocation: fs.revocation, Peers: fs.peers,
	})
	fs.app = appender.New(appender.Config{Masters: masters{fs}, Pool: fs.pool, Logger: cfg.Logger, Host: cfg.Host})
	fs.appenders.Store(&[]*appender.Appender{fs.app})
	ctx, cancel := fs.bound(ctx)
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
	if k := fs.cfg.Keys.Of(fs.pool.Cluster()); k != nil {
		fs.cfg.Restrict |= k.Restrict // the leader does so too
	}
	fs.session.Store(s)
	if err := startDiskCache(fs); err != nil {
		_ = fs.closeSession(ctx) // else it expires
		fs.stop()
		return nil, err
	}
	fs.beatAt.Store(fs.cfg.Clock())
	fs.app.Reset(s.id)
	fs.wg.Go(fs.watchLoop)
	fs.wg.Go(fs.followSecurity)
	fs.wg.Go(fs.beatLoop)
	fs.wg.Go(fs.changes.run)
	fs.wg.Go(fs.recallLoop)
	fs.wg.Go(fs.evictLoop)
	fs.wg.Go(fs.flushLoop)
	fs.wg.Go(fs.atimeLoop)
	fs.wg.Go(fs.reportLoop)
	return fs, nil
}

// Close writes back all files, within Config.OpTimeout, and ends the session. The error says what
// could not be written.
func (fs *FS) Close() error {
	fs.mu.Lock()
	if fs.closed {
		fs.mu.Unlock()
		return nil
	}
	fs.closed = true
	fs.mu.Unlock()
	ctx, cancel := fs.bound(fs.ctx)
	defer cancel()
	err := fs.Sync(ctx)
	if aerr := fs.sendAtimes(ctx); aerr != nil {
		fs.cfg.Logger.Debug("cannot send access times", "err", aerr)
	}
	fs.app.Seal()
	defer fs.leases.detach() // later calls must not get answers from memory
	if cerr := fs.closeSession(ctx); cerr != nil && !IsRevoked(cerr) {
		fs.cfg.Logger.Warn("cannot close the session: the masters end it when it expires", "err", cerr)
	}
	fs.stop()
	return err
}

// stop ends all goroutines and connections.
func (fs *FS) stop() {
	fs.cancel()
	if s := fs.session.Load(); s != nil {
		s.finish()
	}
	_ = fs.app.Close()
	_ = fs.masters.Close()
	fs.fetcher.Wait()
	fs.wg.Wait()
	fs.fetcher.Close()
	if s := fs.cfg.Shared; s != nil {
		s.leave(fs)
	}
	if err := fs.pool.Close(); err != nil {
		fs.cfg.Logger.Debug("closing connections", "err", err)
	}
}

// bound limits an operation to Config.OpTimeout.
func (fs *FS) bound(ctx context.Context) (context.Context, context.CancelFunc) {
	return wait.Bound(ctx, fs.cfg.OpTimeout)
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
func (fs *FS) WriteBack(ctx context.Context) error { return fs.writeBack(ctx, true) }

// writeBack is WriteBack. Without stores it leaves out what programs have stored in mappings, which may wait for a lease.
func (fs *FS) writeBack(ctx context.Context, stores bool) error {
	type waiter struct {
		in  *inode
		seq uint64
	}
	ctx, cancel := fs.bound(ctx)
	defer cancel()
	var all []waiter
	var errs []error
	failed := 0
	for _, in := range fs.snapshot() {
		if stores {
			if err := in.flushStores(ctx); err != nil {
				failed++
				errs = append(errs, fmt.Errorf("inode %d: %w", in.ino, err))
			}
		}
		in.mu.Lock()
		if seq := in.submitLocked(); seq > 0 {
			all = append(all, waiter{in, seq})
		}
		in.mu.Unlock()
	}
	if len(all) > 0 {
		fs.app.Push()
		fs.changes.hurry()
	}
	for _, w := range all {
		if err := w.in.waitCommitted(ctx, w.seq); err != nil {
			failed++
			if len(errs) < 4 { // if the cluster does not answer, the errors are alike
				errs = append(errs, fmt.Errorf("inode %d: %w", w.in.ino, err))
			}
		}
	}
	if failed > 0 {
		return fmt.Errorf("cannot write back %d files: %w", failed, errors.Join(errs...))
	}
	return fs.changes.flushInTime(ctx)
}

// Unwritten reports whether WriteBack has something to do.
func (fs *FS) Unwritten() bool { return fs.memory.InUse() > 0 || !fs.changes.empty() }

// synced flushes the change queue, and reports lost changes and lost writes.
func (fs *FS) synced(ctx context.Context) error {
	if err := fs.changes.sync(ctx); err != nil {
		return err
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	n := len(fs.lostWrites)
	for ino, err := range fs.lostWrites {
		fs.lostWrites = map[dfs.Ino]error{}
		return fmt.Errorf("writes to %d files are lost, one is inode %d: %w", n, ino, err)
	}
	return nil
}

// snapshot lists the inodes that are open or have uncommitted bytes.
func (fs *FS) snapshot() []*inode {
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	all := make([]*inode, 0, len(fs.inodes))
	for _, in := range fs.inodes {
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
}

// Timeouts counts how often a lease has gone without what it had waited for. Other clients cannot wait for ever.
type Timeouts struct {
	Pages  uint64 // the kernel had not dropped a file's pages: a mapping may have shown old bytes
	Writes uint64 // a write had not sent its next part: another client may have seen half of it
}

// Stats returns the use so far.
func (fs *FS) Stats() Stats {
	fs.mu.RLock()
	n := len(fs.inodes)
	fs.mu.RUnlock()
	st := Stats{Append: fs.app.Stats(), DirtyBytes: fs.memory.InUse(), Inodes: n, Resting: fs.rest.asleep.Load()}
	if s := fs.session.Load(); s != nil {
		st.Session = s.id
	}
	fs.leases.mu.Lock()
	st.Leases, st.Timeouts = len(fs.leases.inodes), fs.leases.timeouts
	fs.leases.mu.Unlock()
	read := fs.fetcher.Stats()
	st.Cache, st.Fetched, st.Direct = read.Cache, read.Fetched, read.Direct
	st.FetchedBytes, st.Unforeseen = read.Bytes, read.Unforeseen
	st.Asked, st.CommitWaits, st.Recalls = fs.asked.Load(), fs.commitWaits.Load(), fs.recalls.Load()
	st.Surprises = fs.mismatches.Load()
	return st
}

// ClusterMap returns the latest cluster map, nil before the first has arrived. The caller must not
// change it.
func (fs *FS) ClusterMap() *dfs.ClusterMap { return fs.cluster.Load() }
