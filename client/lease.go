package client

import (
	"container/list"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// leases is the leases that this client has, and what it has cached of their inodes. See
// docs/internals/leases.md.
//
// A reply of the leader may be cached if the reply clock does not find it stale, and if a lease
// covers it. While the leader makes a change for this client, the client neither caches nor uses
// anything of the inode: another client may have seen a state that this one has not heard of.
type leases struct {
	fs         *FS
	takesTurns atomic.Bool  // the leader understands metapb.Feature_FEATURE_TURNS
	granted    atomic.Int64 // the most leases that the leader grants; 0: it does not say
	validUntil atomic.Int64 // by Config.Clock; 0: the client is not attached

	// The same before the client left the last leader. Stores in mappings are written under the old
	// leases: no other session gets one before this client has attached to the next leader.
	wasValidUntil atomic.Int64

	// lastTerm is the term of the leader that the client was attached to last. Its leases cover the
	// changes in the queue, also after the client has left it.
	lastTerm atomic.Uint64

	evicting wait.Kick // wakes evictLoop

	mu       sync.Mutex
	term     uint64 // of the leader that the client is attached to; 0: none
	clock    replyClock
	busy     map[dfs.Ino]int // changes that the leader is making
	inodes   map[dfs.Ino]*cachedInode
	locks    map[dfs.Ino]*fileLocks
	order    *list.List         // of *cachedInode, the least recently used first
	names    int                // cached names of all folders
	evicted  []*metapb.Returned // evicted leases that the leader has not heard of
	nameless []dfs.Ino          // without a name, to be evicted
	round    uint64             // counts detach: kernel pages of an older round go
	since    requestTime        // when the client attached
	revoked  bool               // the leader has said since that the session has no leases
	stamped  dfs.Time           // the latest time that a change in memory got
	timeouts Timeouts
	beats    uint32    // counts heartbeats
	news     wait.News // a pin goes, or the reply to a change comes

	acquiring map[dfs.Ino]int // requests for exclusive leases that are under way
	grants    grants
	kept      []*keptNames // the oldest first
	pages     listingPages
	keptPages keptPages
	former    former
}

// cachedInode is an inode that this client has a lease on, with what is cached of it.
type cachedInode struct {
	ino           dfs.Ino
	serial        uint64
	since         requestTime // when the lease came
	by            requestTime // of the reply that brought it last
	exclusive     bool
	stripes       *metapb.Stripes    // of a stripe lease, which counts as exclusive and has nothing cached; it never changes
	quietSince    int64              // when another client, or the leader for this one, may have changed it last, by Config.Clock
	cached        bool               // attr is set
	leaf          bool               // it is no folder; this holds also while attr is not cached
	attr          dfs.Attr           // with all queued changes, without uncommitted bytes
	names         map[string]dfs.Ino // cached names in a folder; 0: the name is absent
	entries       int                // names that are not absent
	pins          int                // writes in progress
	parts         *moreParts         // a write whose next part is to come; no other session may see the file before
	used          uint32             // leases.beats at the last use
	queued        int                // queued changes of it
	queuedCommits int                // those that are commits: the client does not know the result before the reply
	busy          int                // changes of it that the leader is making, as in leases.busy
	target        string             // of a symlink; empty: not cached
	opened        bool               // it was opened under this lease, so the kernel's pages are valid
	own           bool               // the file was made or emptied under this lease, and no write since was lost
	recalled      bool               // no more changes in memory
	recalls       int                // recalls that are being answered
	shownMtime    dfs.Time           // the mtime that the kernel was sent last
	asks          uint64             // reads that have asked, since mtime is asksOf, whether their pages are valid
	asksOf        dfs.Time
	extents       []dfs.Extent // all extents of a small file
	extentsOf     uint64       // the Attr.Change that they are of; 0: not cached
	unread        bool         // they were prefetched, and no program has used them yet
	closed        *fileExtents // of a file that is not open; may be nil
	closedOf      uint64       // the Attr.Change that they are of
	unlocked      bool         // when the lease became exclusive, no other client had locks or waited for one
	polled        bool         // see metapb.Lease
	locksUnsent   bool         // the leader does not have all locks that programs of this client have
	place         *list.Element
}

func newLeases(fs *FS) *leases {
	l := &leases{fs: fs, busy: map[dfs.Ino]int{}, acquiring: map[dfs.Ino]int{}, inodes: map[dfs.Ino]*cachedInode{}, locks: map[dfs.Ino]*fileLocks{}, order: list.New(), evicting: wait.NewKick()}
	l.clock.events = map[dfs.Ino]inodeEvents{}
	l.clock.value.Store(1)
	return l
}

// valid reports whether leases are valid now. The caller wants to use one, so it wakes a client that rests.
func (l *leases) valid() bool {
	l.fs.rest.touch()
	return l.fs.cfg.Clock() < l.validUntil.Load()
}

// Silent reports whether the leader has not answered for so long that no lease is valid.
func (fs *FS) Silent() bool {
	if fs.rest.asleep.Load() {
		return fs.cfg.Clock() > fs.beatAt.Load()+int64(restBeat+restLate)
	}
	return fs.leases.remaining() == 0
}

// cacheLeases takes over leases that came with a reply.
func (l *leases) cacheLeases(at requestTime, granted []*metapb.Lease) {
	if len(granted) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range granted {
		if g.Ino == 0 {
			l.revokedLocked(at)
			continue
		}
		l.cacheLeaseLocked(at, g)
	}
	l.wakeEvictLocked()
}

// A lease's serial begins with the leader's term, except for older masters.
const (
	termShift = 40
	termMask  = 1<<(64-termShift) - 1
)

// +checklocks:l.mu
func (l *leases) cacheLeaseLocked(at requestTime, g *metapb.Lease) *cachedInode {
	ino := dfs.Ino(g.Ino)
	if !l.accepts(ino, at) {
		return nil
	}
	if term := g.Serial >> termShift; term != 0 && term != l.term&termMask {
		return nil // of another leader than the one that the client is attached to
	}
	n := l.inodes[ino]
	if n == nil {
		if g.Serial == 0 {
			return nil
		}
		n = l.addLocked(ino)
		n.stripes, n.leaf = g.Stripes, g.Stripes != nil
	}
	if g.Serial != 0 {
		if n.stripes != g.Stripes {
			return nil // the leader ends a lease before it grants another kind
		}
		n.serial, n.by = max(n.serial, g.Serial), at
		if g.Exclusive && g.Contested && !n.exclusive {
			l.fs.advice.Contested(ino, g.Polled)
		}
		n.exclusive = n.exclusive || g.Exclusive
		if g.Exclusive {
			n.unlocked, n.polled = g.Unlocked, g.Polled
		}
	}
	if g.Attr != nil && n.covers(at) { // also while the inode is busy, so that no older attributes are cached later
		attr := rpc.AttrFromProto(g.Attr)
		n.cacheAttr(&attr)
	}
	return n
}

// +checklocks:l.mu
func (l *leases) addLocked(ino dfs.Ino) *cachedInode {
	n := &cachedInode{ino: ino, busy: l.busy[ino], since: l.clock.next(), quietSince: l.fs.cfg.Clock(), used: l.beats}
	n.place = l.order.PushBack(n)
	l.inodes[ino] = n
	return n
}

// useLocked finds an inode, and makes it the most recently used one.
//
// +checklocks:l.mu
func (l *leases) useLocked(ino dfs.Ino) *cachedInode {
	n := l.inodes[ino]
	if n == nil {
		return nil
	}
	l.order.MoveToBack(n.place)
	n.used = l.beats
	return n
}

// leased reports whether the client has a valid lease on the inode.
func (l *leases) leased(ino dfs.Ino) bool {
	if !l.valid() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inodes[ino] != nil
}

// stillHeld reports whether the client still has this very lease.
func (l *leases) stillHeld(n *cachedInode) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inodes[n.ino] == n
}

// exclusive reports whether no other client can see the inode before a recall, which has not begun.
func (l *leases) exclusive(ino dfs.Ino) bool {
	if !l.valid() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[ino]
	return n != nil && n.changeable()
}

// changeable reports whether the inode may be changed in memory.
func (n *cachedInode) changeable() bool { return n.exclusive && !n.recalled && n.cached && n.busy == 0 }

func (l *leases) session() uint64 {
	if s := l.fs.session.Load(); s != nil {
		return uint64(s.id)
	}
	return 0
}

// waitLocked waits until something about an inode changes. It frees l.mu meanwhile.
//
// +checklocks:l.mu
func (l *leases) waitLocked(ctx context.Context) error {
	return l.news.Wait(ctx, &l.mu)
}

// remaining returns how long leases are valid.
func (l *leases) remaining() time.Duration {
	return time.Duration(max(0, l.validUntil.Load()-l.fs.cfg.Clock()))
}
