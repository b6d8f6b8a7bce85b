package client

import (
	"container/list"
	"context"
	"iter"
	"maps"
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
	life *life
	on   leaseEvents
	seen leaseObserver

	takesTurns atomic.Bool  // the leader understands metapb.Feature_FEATURE_TURNS
	granted    atomic.Int64 // the most leases that the leader grants; 0: it does not say
	metadata   atomic.Int64 // bounds the memory of inodes, names and extents, in bytes
	validUntil atomic.Int64 // by the client's clock; 0: it is not attached
	// The same before the client left the last leader. Stores in mappings are written under the old
	// leases: no other session gets one before this client has attached to the next leader.
	wasValidUntil atomic.Int64
	// lastTerm is the term of the leader that the client was attached to last. Its leases cover the
	// changes in the queue, also after the client has left it.
	lastTerm atomic.Uint64
	evicting wait.Kick // too much is cached

	mu        sync.Mutex
	news      wait.News   // a pin goes, a recall ends, or the reply to a change comes
	term      uint64      // of the leader that the client is attached to; 0: none
	round     uint64      // counts detach: kernel pages of an older round go
	since     requestTime // when the client attached
	revoked   bool        // the leader has said since that the session has no leases
	beats     uint32      // counts heartbeats
	clock     replyClock
	busy      map[dfs.Ino]int // changes that the leader is making
	acquiring map[dfs.Ino]int // requests for exclusive leases that are under way
	stamped   dfs.Time        // the latest time that a change in memory got
	lateParts uint64          // counts leases that went back between two parts of a write
	inodes    map[dfs.Ino]*cachedInode
	order     *list.List         // of *cachedInode, the least recently used first
	names     int                // cached names of all folders
	evicted   []*metapb.Returned // evicted leases that the leader has not heard of
	nameless  []dfs.Ino          // without a name, to be evicted
	kept      []*cachedInode     // stale folders whose changes the leader notes, the oldest first
	former    former
	pages     listingPages
}

// leaseEvents joins the table to the other parts of a client. The table may hold its lock during each call.
type leaseEvents struct {
	used        func()                    // a caller needs a lease
	revoked     func()                    // the leader has said that the session has none
	detaching   func()                    // the client leaves a leader whose leases are still valid
	detached    func()                    // it has left one
	ending      func(*cachedInode)        // one lease ends
	allEnded    func()                    // all have, without ending for each
	hasNames    func(folder dfs.Ino) bool // the kernel has names under this lease
	extentBytes func() int64              // what extents take of the memory
}

// leaseObserver learns under the table's lock how leases are used. It cannot change what the table does.
type leaseObserver interface {
	Contested(ino dfs.Ino, polled bool) // an exclusive lease has come that other clients want too
	Used(ino dfs.Ino)                   // for a change
	Found(folder, ino dfs.Ino)          // by a lookup
	Resumed(folder dfs.Ino)             // its stale names count again
}

// cachedInode is an inode that this client has a lease on, with what is cached of it.
type cachedInode struct {
	// The lease.
	ino        dfs.Ino
	mode, last leaseMode       // now, and as long as it was a lease
	stripes    *metapb.Stripes // the bytes of a range lease; they never change
	serial     uint64
	since      requestTime // when the lease came
	by         requestTime // of the reply that brought it last
	recalls    int         // that are being answered
	quietSince int64       // when another client, or the leader for this one, may have changed the inode last
	unlocked   bool        // when the lease became exclusive, no other client had locks or waited for one
	polled     bool        // see metapb.Lease
	used       uint32      // leases.beats at the last use; of a stale folder, the requests for its changes
	place      *list.Element

	// What must end before the lease does.
	pins          int        // writes in progress
	parts         *moreParts // a write whose next part is to come; no other session may see the file before
	queued        int        // queued changes of it
	queuedCommits int        // those that are commits: the client does not know the result before the reply
	busy          int        // changes of it that the leader is making, as in leases.busy
	locksUnsent   bool       // the leader does not have all locks that programs of this client have

	// What it covers.
	cached    bool               // attr is set
	leaf      bool               // it is no folder; this holds also while attr is not cached
	attr      dfs.Attr           // with all queued changes, without uncommitted bytes
	names     map[string]dfs.Ino // cached names in a folder; 0: the name is absent
	entries   int                // names that are not absent
	target    string             // of a symlink; empty: not cached
	extents   []dfs.Extent       // all extents of a small file
	extentsOf uint64             // the Attr.Change that they are of; 0: not cached
	unread    bool               // they were prefetched, and no program has used them yet
	closed    *fileExtents       // of a file that is not open; may be nil
	closedOf  uint64             // the Attr.Change that they are of

	// What the kernel has got under it.
	opened     bool     // it was opened under this lease, so the kernel's pages are valid
	own        bool     // the file was made or emptied under this lease, and no write since was lost
	shownMtime dfs.Time // the mtime that the kernel was sent last
	asks       uint64   // reads that have asked, since mtime is asksOf, whether their pages are valid
	asksOf     dfs.Time
}

// newLeases returns an empty table, which is not attached.
func newLeases(lf *life, on leaseEvents, seen leaseObserver) *leases {
	l := &leases{life: lf, on: on, seen: seen, busy: map[dfs.Ino]int{}, acquiring: map[dfs.Ino]int{}, inodes: map[dfs.Ino]*cachedInode{}, order: list.New(), evicting: wait.NewKick()}
	l.clock.events = map[dfs.Ino]inodeEvents{}
	l.clock.value.Store(1)
	return l
}

// valid reports whether leases are valid now. The caller wants to use one, so it wakes a client that rests.
func (l *leases) valid() bool {
	l.on.used()
	return l.life.clock() < l.validUntil.Load()
}

// Silent reports whether the leader has not answered for so long that no lease is valid.
func (fs *FS) Silent() bool {
	if fs.link.rest.asleep.Load() {
		return fs.cfg.Clock() > fs.link.beatAt.Load()+int64(restBeat+restLate)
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

// cacheLeaseLocked takes over one lease of a reply. It returns nil if the lease is gone by now.
//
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
		wrote := n.writes()
		if n.stripes != g.Stripes || !n.step(stepOf(g)) {
			return nil
		}
		n.serial, n.by = max(n.serial, g.Serial), at
		if g.Exclusive && g.Contested && !wrote {
			l.seen.Contested(ino, g.Polled)
		}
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
	n := &cachedInode{ino: ino, busy: l.busy[ino], since: l.clock.next(), quietSince: l.life.clock(), used: l.beats}
	n.place = l.order.PushBack(n)
	l.inodes[ino] = n
	return n
}

// addMade adds an inode that the client has made in memory. No other client knows it, so the lease is exclusive.
//
// +checklocks:l.mu
func (l *leases) addMade(attr *dfs.Attr, target string) {
	n := l.addLocked(attr.Ino)
	n.step(grantExclusive)
	n.cacheAttr(attr)
	n.unlocked, n.target, n.opened = true, target, true
}

// entry returns the lease on an inode; nil: there is none.
//
// +checklocks:l.mu
func (l *leases) entry(ino dfs.Ino) *cachedInode { return l.inodes[ino] }

// all yields the leases.
//
// +checklocks:l.mu
func (l *leases) all() iter.Seq[*cachedInode] { return maps.Values(l.inodes) }

// leaseCounts is the size of a table, and its history.
type leaseCounts struct {
	inodes    int
	bytes     int64  // of memory, about
	lateParts uint64 // leases that went back between two parts of a write
}

// counts returns the present counts.
func (l *leases) counts() leaseCounts {
	l.mu.Lock()
	defer l.mu.Unlock()
	return leaseCounts{len(l.inodes), int64(max(len(l.inodes), l.names/inodeNames)) * inodeBytes, l.lateParts}
}

// wasValid is valid, also while the client is on its way to the next leader.
func (l *leases) wasValid() bool {
	return l.life.clock() < max(l.validUntil.Load(), l.wasValidUntil.Load())
}

// ofTerm reports whether a serial is of the leader that the client is attached to.
//
// +checklocks:l.mu
func (l *leases) ofTerm(serial uint64) bool { return serial>>termShift == l.term&termMask }

// nameLease names the lease on an inode: it covers what the client finds out from now on. 0: there is none.
func (l *leases) nameLease(ino dfs.Ino) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inodes[ino].name()
}

// name is nameLease. No two leases have the same name. n may be nil.
func (n *cachedInode) name() uint64 {
	if n == nil || n.recalled() {
		return 0
	}
	return uint64(n.since)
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
func (n *cachedInode) changeable() bool {
	return n.writes() && !n.recalled() && n.cached && n.busy == 0
}

// waitLocked waits until something about an inode changes. It frees l.mu meanwhile.
//
// +checklocks:l.mu
func (l *leases) waitLocked(ctx context.Context) error {
	return l.news.Wait(ctx, &l.mu)
}

// remaining returns how long leases are valid.
func (l *leases) remaining() time.Duration {
	return time.Duration(max(0, l.validUntil.Load()-l.life.clock()))
}
