package lease

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/internal/lifecycle"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Table is the leases that this client has, and what it has cached of their inodes. See
// docs/internals/leases.md.
//
// A reply of the leader may be cached if the reply clock does not find it stale, and if a lease
// covers it. While the leader makes a change for this client, the client neither caches nor uses
// anything of the inode: another client may have seen a state that this one has not heard of.
type Table struct {
	life *lifecycle.Life
	on   Events
	seen Observer

	TakesTurns atomic.Bool  // the leader understands metapb.Feature_FEATURE_TURNS
	granted    atomic.Int64 // the most leases that the leader grants; 0: it does not say
	Metadata   atomic.Int64 // bounds the memory of inodes, names and extents, in bytes
	validUntil atomic.Int64 // by the client's clock; 0: it is not attached
	// The same before the client left the last leader. Stores in mappings are written under the old
	// leases: no other session gets one before this client has attached to the next leader.
	wasValidUntil atomic.Int64
	// LastTerm is the term of the leader that the client was attached to last. Its leases cover the
	// changes in the queue, also after the client has left it.
	LastTerm atomic.Uint64
	Evicting wait.Kick // too much is cached

	mu         sync.Mutex
	News       wait.News   // a pin goes, a recall ends, or the reply to a change comes
	term       uint64      // of the leader that the client is attached to; 0: none
	Round      uint64      // counts detach: kernel pages of an older round go
	since      RequestTime // when the client attached
	revoked    bool        // the leader has said since that the session has no leases
	beats      uint32      // counts heartbeats
	clock      replyClock
	busy       map[dfs.Ino]int32 // changes that the leader is making
	Acquiring  map[dfs.Ino]int   // requests for exclusive leases that are under way
	stamped    dfs.Time          // the latest time that a change in memory got
	recallNews wait.News         // a recall begins
	lateParts  uint64            // counts leases that went back between two parts of a write
	inodes     map[dfs.Ino]*Entry
	order      order
	names      int                // cached names of all folders
	Evicted    []*metapb.Returned // evicted leases that the leader has not heard of
	unevicted  int                // inodes that the last round of evictions has left
	nameless   []dfs.Ino          // without a name, to be evicted
	kept       []*Entry           // stale folders whose changes the leader notes, the oldest first
	former     former
	listed     [listedMax]dfs.Ino // folders that may have a page, the oldest first
}

// Events joins the table to the other parts of a client. The table may hold its lock during each call.
type Events struct {
	Used        func()                    // a caller needs a lease
	Revoked     func()                    // the leader has said that the session has none
	Detaching   func()                    // the client leaves a leader whose leases are still valid
	Detached    func()                    // it has left one
	Ending      func(*Entry)              // one lease ends
	AllEnded    func()                    // all have, without ending for each
	HasNames    func(folder dfs.Ino) bool // the kernel has names under this lease
	ExtentBytes func() int64              // what extents take of the memory
}

// Observer learns under the table's lock how leases are used. It cannot change what the table does.
type Observer interface {
	Contested(ino dfs.Ino, polled bool) // an exclusive lease has come that other clients want too
	Used(ino dfs.Ino)                   // for a change
	Found(folder, ino dfs.Ino)          // by a lookup
	Resumed(folder dfs.Ino)             // its stale names count again
}

// NewTable returns an empty table, which is not attached.
func NewTable(lf *lifecycle.Life, on Events, seen Observer) *Table {
	l := &Table{life: lf, on: on, seen: seen, busy: map[dfs.Ino]int32{}, Acquiring: map[dfs.Ino]int{}, inodes: map[dfs.Ino]*Entry{}, Evicting: wait.NewKick()}
	l.clock.events = map[dfs.Ino]inodeEvents{}
	l.clock.value.Store(1)
	return l
}

// With lends the table's lock to fn. It is for a caller whose own state must change in one step with a lease. fn may call the
// methods that need the lock, and no method that takes it. It does no I/O, and waits only by WaitLocked.
//
// +checklockslends:l.mu
func (l *Table) With(fn func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn()
}

// With is Table.With for a function with a result.
//
// +checklockslends:l.mu
func With[T any](l *Table, fn func() T) T {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fn()
}

// Valid reports whether leases are valid now. The caller wants to use one, so it wakes a client that rests.
func (l *Table) Valid() bool {
	l.on.Used()
	return l.life.Clock() < l.validUntil.Load()
}

// CacheLeases takes over leases that came with a reply.
func (l *Table) CacheLeases(at RequestTime, granted []*metapb.Lease) {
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
		l.CacheLeaseLocked(at, g)
	}
	l.WakeEvictLocked()
}

// A lease's serial begins with the leader's term, except for older masters.
const (
	termShift = 40
	termMask  = 1<<(64-termShift) - 1
)

// CacheLeaseLocked takes over one lease of a reply. It returns nil if the lease is gone by now.
//
// +checklocks:l.mu
func (l *Table) CacheLeaseLocked(at RequestTime, g *metapb.Lease) *Entry {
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
		n.Ranges, n.Leaf = g.Stripes, g.Stripes != nil
	}
	if g.Serial != 0 {
		wrote := n.Writes()
		if n.Ranges != g.Stripes || !n.step(stepOf(g)) {
			return nil
		}
		n.Serial, n.by = max(n.Serial, g.Serial), at
		if g.Exclusive && g.Contested && !wrote {
			l.seen.Contested(ino, g.Polled)
		}
		if g.Exclusive {
			n.unlocked, n.Polled = g.Unlocked, g.Polled
		}
	}
	if g.Attr != nil && n.covers(at) { // also while the inode is busy, so that no older attributes are cached later
		attr := rpc.AttrFromProto(g.Attr)
		n.cacheAttr(&attr)
	}
	return n
}

// +checklocks:l.mu
func (l *Table) addLocked(ino dfs.Ino) *Entry {
	n := &Entry{Ino: ino, Busy: l.busy[ino], since: l.clock.next(), QuietSince: l.life.Clock(), used: l.beats}
	l.insertLocked(n)
	return n
}

// +checklocks:l.mu
func (l *Table) insertLocked(n *Entry) {
	inodes, _ := l.bounds()
	l.order.add(n, inodes)
	l.inodes[n.Ino] = n
}

// AddMade adds an inode that the client has made in memory. No other client knows it, so the lease is exclusive.
//
// +checklocks:l.mu
func (l *Table) AddMade(attr *dfs.Attr, target string) {
	n := l.addLocked(attr.Ino)
	n.step(grantExclusive)
	n.cacheAttr(attr)
	n.setTarget(target)
	n.unlocked, n.Private, n.Opened = true, true, true
}

// Entry returns the lease on an inode; nil: there is none.
//
// +checklocks:l.mu
func (l *Table) Entry(ino dfs.Ino) *Entry { return l.inodes[ino] }

// All yields the leases.
//
// +checklocks:l.mu
func (l *Table) All() iter.Seq[*Entry] { return maps.Values(l.inodes) }

// Inos lists the inodes that have a lease.
func (l *Table) Inos() []dfs.Ino {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.inodes))
}

// Counts is the size of a table, and its history.
type Counts struct {
	Inodes    int
	Bytes     int64  // of memory, about
	LateParts uint64 // leases that went back between two parts of a write
}

// Counts returns the present counts.
func (l *Table) Counts() Counts {
	l.mu.Lock()
	defer l.mu.Unlock()
	return Counts{len(l.inodes), int64(max(len(l.inodes), l.names/inodeNames)) * inodeBytes, l.lateParts}
}

// WasValid is valid, also while the client is on its way to the next leader.
func (l *Table) WasValid() bool {
	return l.life.Clock() < max(l.validUntil.Load(), l.wasValidUntil.Load())
}

// OfTerm reports whether a serial is of the leader that the client is attached to.
//
// +checklocks:l.mu
func (l *Table) OfTerm(serial uint64) bool { return serial>>termShift == l.term&termMask }

// NameLease names the lease on an inode: it covers what the client finds out from now on. 0: there is none.
func (l *Table) NameLease(ino dfs.Ino) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inodes[ino].Name()
}

// UseLease is NameLease, and makes the inode the most recently used one.
func (l *Table) UseLease(ino dfs.Ino) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.UseLocked(ino).Name()
}

// Name is NameLease. No two leases have the same name. n may be nil.
func (n *Entry) Name() uint64 {
	if n == nil || n.Recalled() {
		return 0
	}
	return uint64(n.since)
}

// UseLocked finds an inode, and makes it the most recently used one.
//
// +checklocks:l.mu
func (l *Table) UseLocked(ino dfs.Ino) *Entry {
	n := l.inodes[ino]
	if n == nil {
		return nil
	}
	l.order.use(n)
	n.used = l.beats
	return n
}

// Leased reports whether the client has a valid lease on the inode.
func (l *Table) Leased(ino dfs.Ino) bool {
	if !l.Valid() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inodes[ino] != nil
}

// StillHeld reports whether the client still has this very lease.
func (l *Table) StillHeld(n *Entry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inodes[n.Ino] == n
}

// Exclusive reports whether no other client can see the inode before a recall, which has not begun.
func (l *Table) Exclusive(ino dfs.Ino) bool {
	if !l.Valid() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[ino]
	return n != nil && n.Changeable()
}

// Changeable reports whether the inode may be changed in memory.
func (n *Entry) Changeable() bool {
	return n.Writes() && !n.Recalled() && n.Cached && n.Busy == 0
}

// WaitLocked waits until something about an inode changes. It frees l.mu meanwhile.
//
// +checklocks:l.mu
func (l *Table) WaitLocked(ctx context.Context) error {
	return l.News.Wait(ctx, &l.mu)
}

// Remaining returns how long leases are valid.
func (l *Table) Remaining() time.Duration {
	return time.Duration(max(0, l.validUntil.Load()-l.life.Clock()))
}

// Lockable reports whether locks may be set in memory.
func (n *Entry) Lockable() bool { return n.Writes() && n.unlocked && !n.Recalled() }

// IsPrivate reports whether the lease has been exclusive since this client made the inode.
func (l *Table) IsPrivate(ino dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[ino]
	return n != nil && n.Private
}

// IsRanged reports whether the client has a byte-range lease on a file.
func (l *Table) IsRanged(ino dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[ino]
	return n != nil && n.Ranges != nil
}
