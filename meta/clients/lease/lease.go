package lease

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/raft/group"
	"dfs/proto/metapb"
)

// Times and bounds of leases. docs/internals/leases.md has the whole protocol.
const (
	leaseMax      = 5 * time.Second // a lease is valid for this long after the client sent the heartbeat that renewed it
	leaseSlackMax = 500 * time.Millisecond
	recallMax     = 30 * time.Second       // a session that keeps a recalled lease for this long is not renewed
	conflictPause = 300 * time.Millisecond // after a conflict no session gets an exclusive lease, except by Acquire
	PerSessionMax = 512 << 10              // in one request, and of one session in a small table
	guardMax      = time.Second            // a read waits this long for a change of permissions
	answerMax     = 10 * time.Second       // a reply reaches the kernel within this time
)

// Config is what a Table needs of its leader.
type Config struct {
	SessionTTL time.Duration
	Most       int              // leases of all sessions at which new reads wait; 0: any number
	Rules      func() dfs.Rules // what the cluster has begun to use
	// AwaitSteps waits until no change of the inodes is between its first and its last step.
	AwaitSteps func(ctx context.Context, inos ...dfs.Ino) error
	// EndSession ends a session, however long it takes. Then it calls done.
	EndSession func(id dfs.SessionID, done func(), why string)
	// CutOff reports whether a session cannot reach the chunk servers. It cannot write back, so others do not wait
	// recallMax for it. It may be nil.
	CutOff func(id dfs.SessionID) bool
	// GoOnWithout records which sessions the grace period ends without. It returns false when the term is over.
	GoOnWithout func(sessions []dfs.SessionID) bool
	// Barred returns, in order, those inodes that a session may not change. It may be nil.
	Barred func(dfs.SessionID, []dfs.Ino) []dfs.Ino
}

// Longest returns after how long no lease is valid that was renewed now.
func (t *Table) Longest() time.Duration { return t.leaseTime() + t.leaseSlack() }

// leaseTime returns how long a lease is valid. A session's leases expire before its time to live is over.
func (t *Table) leaseTime() time.Duration { return min(leaseMax, t.cfg.SessionTTL/2) }

// leaseSlack allows for clocks that run at different speeds.
func (t *Table) leaseSlack() time.Duration { return min(leaseSlackMax, t.cfg.SessionTTL/4) }

// Table has the sessions and their leases. It lives in the leader's memory for one term. The next leader waits
// in a grace period until every session has attached, or until no old lease can be valid. Reads wait only for the
// sessions that may have changes.
//
// The rule: a change begins when no other session has a lease on the inodes that it changes, and the leader grants
// none until it is done. A read begins when no other session has an exclusive lease on the inode.
type Table struct {
	Snapshots Snapshots

	term  *group.Term
	cfg   Config
	locks *Locks
	names nameLocks

	ranged   atomic.Int64  // counts the byte-range leases
	barEpoch atomic.Uint64 // counts the changes of Config.Barred
	unknown  atomic.Int64  // counts the sessions with session.unknown

	readable  chan struct{} // closed when no awaited session can have changes
	graceOver chan struct{} // closed when the grace period is over

	mu        sync.Mutex
	inodes    map[dfs.Ino]*leaseEntry
	sessions  map[dfs.SessionID]*session
	lapsed    []*session       // see Lapsed
	awaiting  int              // sessions in state awaited
	writers   int              // those that may have changes
	stirred   time.Time        // the last step of an awaited session towards attaching
	serial    uint64           // of the last grant. The high bits are the term, so that no lease of another leader has the same
	over      bool             // graceOver is closed
	uncovered []uncoveredReply // the first reply of each inode without a lease, in order
	missed    missedNames
	ages      ages
	polls     polls
	lateness  lateness
	flushes   uint64    // number of the last FLUSH_ALL, with the term as in serial
	returned  wait.News // a session has returned leases, flushed, or ended
	unusedAt  time.Time // of the last RETURN_UNUSED
	cuts      []*Cut    // of the snapshots that are being created: see metapb.Recall.hold
	grants    grantTable
	yielded   uint64 // see Downgrades
	looks     uint64 // at a lease or a session, by requests that wait for answers; tests count them
}

// uncoveredReply is a reply that the leader sent without a lease.
type uncoveredReply struct {
	ino dfs.Ino
	at  time.Time
}

// lease is one session's lease on one inode.
type lease struct {
	session      *session
	ino          dfs.Ino
	older, newer *lease          // see ages
	ranges       *metapb.Stripes // of a byte-range lease, which counts as exclusive; else nil
	listed       bool
	exclusive    bool
	place        int32 // in leaseEntry.leases
	serial       uint64
	recalled     time.Time // since when the leader wants it back; zero: it does not
	stays        stays     // what the session may keep of a recalled lease
	pagesOnly    bool      // a page lease: it covers the bytes in the kernel of the session, and no attributes
	passed       bool      // a read has passed a change of permissions: the leader recalls the lease again
	second       bool      // it has done so
	acquired     bool      // the last grant was by acquire
}

// stays is what may stay of a recalled lease. The less stays, the smaller the value.
type stays uint8

const (
	staysNothing stays = iota
	staysPages         // a page lease
	staysShared        // a shared lease
)

// leaseEntry has all leases on one inode, and the changes of it that are under way.
type leaseEntry struct {
	leases        []*lease               // an exclusive one is the first, because it was the only one when it became so
	recalled      [staysShared + 1]int32 // counts the recalled leases, by what may stay
	withheld      bool                   // a read has got no lease because the folder was polled
	folder        bool                   // a read has found that the inode is one
	ranged        int32                  // counts the byte-range leases
	awaiters      int32                  // requests in AwaitName
	due           time.Time              // no recalled lease expires before
	ended         uint32                 // counts the changes that are done
	changing      int                    // changes under way: the leader grants no leases
	guards        int                    // those that change permissions: reads of other sessions wait
	reads         int                    // that wait for an exclusive lease to end
	queue         []*waiter              // for the exclusive lease, in order
	conflictUntil time.Time              // no exclusive lease before, because of a conflict
	changed       wait.News              // a change, an exclusive lease, or one of the last recalls has ended
	uncovered     map[*session]struct{}  // sessions with an uncovered reply
	answered      time.Time              // the last uncovered reply
}

// serialBits is the number of bits of a serial that count the grants of one term.
const serialBits = 40

// NewTable returns the empty table of a term.
func NewTable(term *group.Term, locks *Locks, cfg Config) *Table {
	return &Table{
		term: term, cfg: cfg, locks: locks, names: nameLocks{locks: map[Name]*nameLock{}}, readable: make(chan struct{}), graceOver: make(chan struct{}), serial: term.Number() << serialBits,
		flushes: term.Number() << serialBits, inodes: map[dfs.Ino]*leaseEntry{}, sessions: map[dfs.SessionID]*session{},
		grants: newGrantTable(term.Number()), polls: polls{folders: map[dfs.Ino]*polledFolder{}},
	}
}

// entryLocked finds or makes the entry of an inode.
//
// +checklocks:t.mu
func (t *Table) entryLocked(ino dfs.Ino) *leaseEntry {
	le := t.inodes[ino]
	if le == nil {
		le = &leaseEntry{}
		t.inodes[ino] = le
	}
	return le
}

// tidyLocked forgets an empty entry.
//
// +checklocks:t.mu
func (t *Table) tidyLocked(ino dfs.Ino, le *leaseEntry) {
	held := len(le.leases) != 0 || len(le.uncovered) != 0
	underWay := le.changing != 0 || le.reads != 0
	awaited := len(le.queue) != 0 || le.awaiters != 0
	if !held && !underWay && !awaited {
		delete(t.inodes, ino)
	}
}

// isUnleased reports whether no session has a lease on the inode. le may be nil.
func (le *leaseEntry) isUnleased() bool { return le == nil || len(le.leases) == 0 }

// +checklocks:t.mu
func (t *Table) removeLocked(ino dfs.Ino, h *lease) {
	delete(h.session.leases, ino)
	le := t.inodes[ino]
	last := len(le.leases) - 1
	le.leases[h.place] = le.leases[last]
	le.leases[h.place].place = h.place
	le.leases[last], le.leases = nil, le.leases[:last]
	t.settleLocked(ino, h)
	t.ages.unlist(h)
	if t.ages.all--; !t.aboveLocked(8) {
		t.ages.room.Wake()
	}
	h.session.shrink()
}

// +checklocks:t.mu
func (t *Table) signalLocked(ino dfs.Ino, le *leaseEntry) {
	le.changed.Wake()
	t.tidyLocked(ino, le)
}

// grantLocked gives a session a lease. It gives none while the inode is being changed, except with must. The lease
// is exclusive if no other session has one and there was no conflict just now, or with must. In the grace period the leader
// does not know all leases.
//
// +checklocks:t.mu
func (t *Table) grantLocked(s *session, ino dfs.Ino, le *leaseEntry, must bool) *lease {
	if s == nil || ino.IsHidden() {
		return nil
	}
	if le.changing > 0 && !must || le.ranged > 0 {
		return nil
	}
	h := s.leases[ino]
	if h != nil && !h.recalled.IsZero() {
		return nil // the client is about to return it
	}
	if h == nil {
		if t.isFullLocked(s) {
			return nil
		}
		h = t.addLocked(s, ino, le)
	}
	t.ages.renew(h)
	t.serial++ // a return of an earlier grant must not end this one
	h.serial, h.acquired, h.pagesOnly = t.serial, false, false
	if len(le.leases) == 1 && !h.exclusive {
		h.exclusive = must || t.over && !le.contested()
	}
	return h
}

// grantSharedLocked gives a session a shared lease for what its kernel has cached under an old lease: one of the
// last leader, or of the process that served the mount before.
//
// +checklocks:t.mu
func (t *Table) grantSharedLocked(s *session, ino dfs.Ino) {
	if s.leases[ino] == nil {
		t.serial++
		t.addLocked(s, ino, t.entryLocked(ino)).serial = t.serial
	}
}

// contested reports whether there was a conflict just now.
func (le *leaseEntry) contested() bool {
	return le != nil && !le.conflictUntil.IsZero() && time.Now().Before(le.conflictUntil)
}

// addLocked gives a session a lease.
//
// +checklocks:t.mu
func (t *Table) addLocked(s *session, ino dfs.Ino, le *leaseEntry) *lease {
	t.evictLocked()
	h := &lease{session: s, ino: ino, place: int32(len(le.leases))}
	s.leases[ino] = h
	le.leases = append(le.leases, h)
	s.peak = max(s.peak, len(s.leases))
	t.ages.all++
	t.ages.renew(h)
	return h
}

// Read prepares a read of inodes by a session, and grants leases where it can. When it returns, no other session
// has an exclusive lease on them.
func (t *Table) Read(ctx context.Context, session dfs.SessionID, inos ...dfs.Ino) ([]*metapb.Lease, error) {
	return t.read(ctx, session, reading{guard: guardMax}, inos...)
}

// ReadLeased is Read, but it also grants a lease on a polled folder. A kernel keeps an ACL until a recall.
func (t *Table) ReadLeased(ctx context.Context, session dfs.SessionID, ino dfs.Ino) ([]*metapb.Lease, error) {
	return t.read(ctx, session, reading{guard: guardMax, leased: true}, ino)
}

// reading is a kind of read.
type reading struct {
	guard  time.Duration // it waits so long for a change of permissions
	folder bool
	leased bool // see ReadLeased
}

func (t *Table) read(ctx context.Context, session dfs.SessionID, how reading, inos ...dfs.Ino) ([]*metapb.Lease, error) {
	if err := t.cfg.AwaitSteps(ctx, inos...); err != nil {
		return nil, err
	}
	leases, err := t.readFor(ctx, session, how, inos...)
	if err == nil && len(leases) < len(inos) { // a cut may have begun while this waited for a recall
		err = t.cfg.AwaitSteps(ctx, inos...)
	}
	return leases, err
}

// ReadNames is read for a reply with names in a folder, but without the folder's attributes. It waits for no change
// of the folder's permissions. Such a change may itself wait until the client's kernel unlocks the folder, which it
// does after this reply.
func (t *Table) ReadNames(ctx context.Context, session dfs.SessionID, folder dfs.Ino) ([]*metapb.Lease, error) {
	return t.readFor(ctx, session, reading{folder: true}, folder)
}

func (t *Table) readFor(ctx context.Context, session dfs.SessionID, how reading, inos ...dfs.Ino) ([]*metapb.Lease, error) {
	if err := t.claim(inos); err != nil {
		return nil, err
	}
	bars := t.barsOf(session, inos...)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.awaitRoomLocked(ctx)
	// Recall all exclusive leases first, then wait for them.
	for _, ino := range inos {
		ino = Present(ino)
		if le := t.inodes[ino]; le != nil {
			if h := le.exclusive(session); h != nil {
				t.recallLocked(ino, le, h, staysShared)
			}
		}
	}
	var out []*metapb.Lease
	for _, ino := range inos {
		if ino.IsHidden() {
			if err := t.awaitDowngradeLocked(ctx, session, Present(ino)); err != nil {
				return nil, err
			}
			continue
		}
		patience := time.Now().Add(how.guard)
		for {
			le := t.inodes[ino]
			guarded := le != nil && le.guards > 0
			if guarded && time.Now().Before(patience) && !t.passLocked(session, ino) {
				// A reply with the old permissions and without a lease could reach the kernel after the change. The
				// kernel would then decide by the old permissions.
				if err := t.waitLocked(ctx, le); err != nil {
					return nil, err
				}
				continue
			}
			if le == nil || le.exclusive(session) == nil {
				break
			}
			if err := t.awaitDowngradeLocked(ctx, session, ino); err != nil {
				return nil, err
			}
		}
		s := t.attachedLocked(session)
		if s == nil {
			if len(out) == 0 && session != 0 {
				out = append(out, &metapb.Lease{}) // says that the session has no leases, whatever its client thinks
			}
			continue
		}
		le := t.entryLocked(ino)
		le.folder = le.folder || how.folder
		if !how.leased && s.leases[ino] == nil && t.polls.withholds(ino, session) {
			le.withheld = true
			t.noteUncoveredLocked(s, ino, le)
		} else if h := t.grantWithinLocked(bars, s, ino, le, false); h != nil {
			out = append(out, t.toProtoLocked(ino, h))
		} else {
			t.noteUncoveredLocked(s, ino, le)
		}
		t.tidyLocked(ino, le)
	}
	return out, nil
}

// Present returns the inode of today that a number shows. What is in the trash is such an inode.
func Present(ino dfs.Ino) dfs.Ino {
	if ino.InTrash() {
		return ino.Real()
	}
	return ino
}

// passLocked reports whether a session's read may pass a change of permissions, because that change waits for the session's lease.
// The read may hold a lock in the kernel that the client needs to return the lease. A second recall then invalidates the reply.
//
// +checklocks:t.mu
func (t *Table) passLocked(session dfs.SessionID, ino dfs.Ino) bool {
	h := t.leaseLocked(session, ino)
	if h == nil || h.recalled.IsZero() || h.second {
		return false
	}
	h.passed = true
	return true
}

// leaseLocked returns a session's lease on an inode; nil if it has none.
//
// +checklocks:t.mu
func (t *Table) leaseLocked(session dfs.SessionID, ino dfs.Ino) *lease {
	if s := t.sessions[session]; s != nil {
		return s.leases[ino]
	}
	return nil
}

// noteUncoveredLocked notes that a session gets a reply without a lease.
//
// +checklocks:t.mu
func (t *Table) noteUncoveredLocked(s *session, ino dfs.Ino, le *leaseEntry) {
	now := time.Now()
	if len(le.uncovered) == 0 {
		t.uncovered = append(t.uncovered, uncoveredReply{ino, now})
		le.uncovered = map[*session]struct{}{}
	}
	le.uncovered[s] = struct{}{}
	le.answered = now
	for now.Sub(t.uncovered[0].at) > answerMax {
		first := t.uncovered[0].ino
		t.uncovered = t.uncovered[1:]
		switch old := t.inodes[first]; {
		case old == nil || len(old.uncovered) == 0:
		case now.Sub(old.answered) <= answerMax:
			t.uncovered = append(t.uncovered, uncoveredReply{first, old.answered})
		default:
			old.uncovered = nil
			t.tidyLocked(first, old)
		}
	}
}

// coverLocked gives leases to the sessions that just got replies without one. A change of permissions then recalls
// them, so that no such reply reaches a kernel after the change.
//
// +checklocks:t.mu
func (t *Table) coverLocked(ino dfs.Ino, le *leaseEntry) {
	for s := range le.uncovered {
		if s.state != sessionAttached || !time.Now().Before(s.until) {
			continue // a recall would end a session that is silent
		}
		h := s.leases[ino]
		if h == nil {
			h = t.addLocked(s, ino, le)
		} else if !h.pagesOnly || !h.recalled.IsZero() {
			h.passed = h.passed || h.ranges != nil // the recall of byte ranges invalidates nothing, so a second one follows
			continue
		}
		t.serial++
		h.serial, h.pagesOnly = t.serial, false
	}
	le.uncovered = nil
}

// GrantSpeculative grants a session leases on inodes that its client did not ask for. It recalls nothing, and
// leaves out inodes that another session may be changing. With share it grants no new exclusive lease.
func (t *Table) GrantSpeculative(session dfs.SessionID, share bool, inos ...dfs.Ino) []*metapb.Lease {
	if t.claim(inos) != nil {
		return nil
	}
	bars := t.barsOf(session, inos...)
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.attachedLocked(session)
	if s == nil || len(s.leases) > sessionMost(t.cfg.Most)/2 || t.aboveLocked(7) {
		return nil
	}
	out := make([]*metapb.Lease, 0, len(inos))
	for _, ino := range inos {
		le := t.entryLocked(ino)
		grantable := le.changing == 0 && le.exclusive(session) == nil && !t.aboveLocked(8)
		if grantable && (s.leases[ino] != nil || !t.polls.has(ino)) {
			was := s.hasExclusive(ino)
			if h := t.grantWithinLocked(bars, s, ino, le, false); h != nil {
				h.exclusive = h.exclusive && (was || !share)
				out = append(out, t.toProtoLocked(ino, h))
			}
		}
		t.tidyLocked(ino, le)
	}
	return out
}

// Shared reports whether another session has a lease on one of the inodes.
func (t *Table) Shared(session dfs.SessionID, inos []dfs.Ino) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(inos, func(ino dfs.Ino) bool {
		le := t.inodes[ino]
		return le != nil && slices.ContainsFunc(le.leases, func(h *lease) bool { return h.session.id != session })
	})
}

// exclusive returns another session's exclusive lease, or any byte-range lease; nil if there is none.
func (le *leaseEntry) exclusive(but dfs.SessionID) *lease {
	if le.ranged > 0 {
		return le.leases[slices.IndexFunc(le.leases, func(h *lease) bool { return h.ranges != nil })]
	}
	if len(le.leases) > 0 && le.leases[0].exclusive && le.leases[0].session.id != but {
		return le.leases[0]
	}
	return nil
}

// Change begins a change of inodes by a session. When it returns, no other session has a lease on them, and none
// gets one until done. guard says that the change may concern permissions.
func (t *Table) Change(ctx context.Context, session dfs.SessionID, inos []dfs.Ino, guard bool) error {
	return t.ChangeKeeping(ctx, session, inos, nil, guard)
}

// ChangeKeeping is change, but other sessions may keep page leases on the inodes in sameBytes, which is sorted.
func (t *Table) ChangeKeeping(ctx context.Context, session dfs.SessionID, inos, sameBytes []dfs.Ino, guard bool) error {
	if err := t.claim(inos); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, ino := range inos {
		le := t.entryLocked(ino)
		le.changing++
		if guard {
			le.guards++
			t.coverLocked(ino, le)
		}
	}
	// Recall all leases first, then wait for them. t.mu is unlocked meanwhile, so look at all inodes again.
	for locked := lockedIn(ctx); ; {
		if err := t.yieldLocked(session, locked); err != nil {
			t.doneLocked(inos, guard)
			return err
		}
		var last *leaseEntry
		for _, ino := range inos {
			le := t.entryLocked(ino)
			may := staysNothing
			if _, same := slices.BinarySearch(sameBytes, ino); same {
				may = staysPages
			}
			if t.recallOthersLocked(session, ino, le, may) {
				last = le
			}
		}
		if last == nil {
			return nil
		}
		if err := t.waitYieldingLocked(ctx, session, locked, last); err != nil {
			t.doneLocked(inos, guard)
			return err
		}
	}
}

// Done ends a change.
func (t *Table) Done(inos []dfs.Ino, guard bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.doneLocked(inos, guard)
}

// +checklocks:t.mu
func (t *Table) doneLocked(inos []dfs.Ino, guard bool) {
	for _, ino := range inos {
		le := t.entryLocked(ino)
		le.changing--
		le.ended++
		t.polls.changed(ino)
		if guard {
			le.guards--
		}
		t.signalLocked(ino, le)
	}
}

// GrantChanged gives a session leases on what it is changing, unless another session changes it too.
// Right after a conflict it grants them only if the session wants them.
func (t *Table) GrantChanged(session dfs.SessionID, inos []dfs.Ino, wanted bool) []*metapb.Lease {
	bars := t.barsOf(session, inos...)
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []*metapb.Lease
	s := t.attachedLocked(session)
	for _, ino := range inos {
		le := t.entryLocked(ino)
		if le.changing > 1 || le.contested() && !wanted {
			continue // another session would recall the lease at once
		}
		if h := t.grantWithinLocked(bars, s, ino, le, true); h != nil {
			out = append(out, t.toProtoLocked(ino, h))
		}
	}
	return out
}

// toProtoLocked returns the lease as the client gets it.
//
// +checklocks:t.mu
func (t *Table) toProtoLocked(ino dfs.Ino, h *lease) *metapb.Lease {
	if h.ranges != nil {
		return &metapb.Lease{Ino: uint64(ino), Exclusive: true, Serial: h.serial, Stripes: h.ranges}
	}
	le := t.inodes[ino]
	return &metapb.Lease{
		Ino: uint64(ino), Exclusive: h.exclusive, Serial: h.serial, Polled: h.exclusive && len(le.uncovered) > 0 && le.withheld,
		Unlocked: h.exclusive && t.locks.alone(h.session.id, ino), Contested: le.contested(),
	}
}

// HasLease reports whether the session has a lease on the inode.
func (t *Table) HasLease(session dfs.SessionID, ino dfs.Ino) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.attachedLocked(session)
	return s != nil && s.leases[ino] != nil
}

// WithoutLease lists the inodes on which no session has a lease.
func (t *Table) WithoutLease(inos []dfs.Ino) []dfs.Ino {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []dfs.Ino
	for _, ino := range inos {
		if le := t.inodes[ino]; !ino.IsHidden() && (le == nil || len(le.leases) == 0) {
			out = append(out, ino)
		}
	}
	return out
}

// LeasedIn lists the inodes of a range on which sessions have leases.
func (t *Table) LeasedIn(r meta.Range) (inos []dfs.Ino) {
	const page = 4096
	for from := r.From; from < r.To; from += page {
		t.mu.Lock()
		for ino := dfs.Ino(from); ino < dfs.Ino(min(from+page, r.To)); ino++ {
			if t.inodes[ino] != nil {
				inos = append(inos, ino)
			}
		}
		t.mu.Unlock()
	}
	return inos
}
