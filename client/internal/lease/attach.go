package lease

import (
	"maps"
	"slices"
	"time"

	"dfs"
	"dfs/client/journal"
	"dfs/proto/metapb"
)

// AttachedTo reports whether the client is attached to the leader of that term.
func (l *Table) AttachedTo(term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.term == term && term != 0 && !l.revoked
}

// anyPinned reports whether a write is in progress.
//
// +checklocks:l.mu
func (l *Table) anyPinned() bool {
	for _, n := range l.inodes {
		if n.Pins > 0 {
			return true
		}
	}
	return false
}

const (
	detachWait = time.Second // for writes that wait for memory
	detachPoll = time.Millisecond
)

// Detach ends all answers from memory, because there is another leader or session.
func (l *Table) Detach() {
	l.mu.Lock()
	defer l.mu.Unlock()
	until := l.validUntil.Swap(0)
	if until != 0 {
		l.wasValidUntil.Store(until)
	}
	if l.life.Clock() < until {
		l.on.Detaching()
		l.former.keep(l.order.byUse(), len(l.inodes))
	}
	l.Round++
	for end := time.Now().Add(detachWait); l.anyPinned() && time.Now().Before(end); {
		l.mu.Unlock()
		l.life.Sleep(detachPoll)
		l.mu.Lock()
	}
	l.term = 0
	l.on.Detached()
	l.validUntil.Store(0)
	l.clock.restart()
}

// DropAll drops all leases, because they are of another term or session. It returns their inodes.
func (l *Table) DropAll() []dfs.Ino { return l.replace(func(map[dfs.Ino]*Entry) {}) }

// replace is DropAll, and next may put something else in their place. next runs under l.mu, and
// gets the old leases.
func (l *Table) replace(next func(old map[dfs.Ino]*Entry)) (dropped []dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.inodes
	l.inodes, l.names, l.Evicted, l.kept = map[dfs.Ino]*Entry{}, 0, nil, nil
	l.order = order{}
	l.on.AllEnded()
	for _, n := range old {
		n.step(stepEnd)
		n.Extents.Release()
		n.older, n.newer = nil, nil // an open file that refers to one entry would keep them all
	}
	next(old)
	l.News.Wake()
	return slices.Collect(maps.Keys(old))
}

// NoteAcquired notes an exclusive lease of a session that is about to be used, for uncommitted
// bytes of the last one. The client answers nothing under it before the session has attached.
// leasesToKeep then lists it.
func (l *Table) NoteAcquired(ino dfs.Ino, granted []*metapb.Lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range granted {
		if dfs.Ino(g.Ino) == ino && g.Exclusive && l.inodes[ino] == nil {
			n := l.addLocked(ino)
			n.Serial = g.Serial
			n.step(grantExclusive)
		}
	}
}

// Attach begins to use leases of a leader. kept is those that the leader has left to this client.
// at is the request time of the heartbeat: leases that were recalled since are gone. No lease is valid before forget has
// returned, which gets the inodes of the old ones.
func (l *Table) Attach(term uint64, until int64, at RequestTime, kept []*metapb.Lease, forget func([]dfs.Ino)) {
	forget(l.replace(func(old map[dfs.Ino]*Entry) {
		l.term = term
		if l.LastTerm.Store(term); l.life.Journaled.Load() {
			l.life.Journal.Load().Set(journal.LeaseTerm, term)
		}
		l.since, l.revoked = l.clock.next(), false
		for _, g := range kept {
			if n := old[dfs.Ino(g.Ino)]; n != nil && g.Exclusive {
				l.keepLocked(at, n, g)
			} else if g.Stripes == nil { // the new leader does not know the byte ranges
				l.CacheLeaseLocked(at, g)
			}
		}
	}))
	l.validate(until)
}

// validate makes the leases valid until a time.
func (l *Table) validate(until int64) {
	if l.validUntil.Store(until); l.life.Journaled.Load() {
		l.life.Journal.Load().Set(journal.ValidUntil, uint64(until))
	}
}

// NoteInJournal tells the next process of which leader the leases are, and how long they are valid.
func (l *Table) NoteInJournal() {
	if l.life.Journaled.Load() {
		l.life.Journal.Load().Set(journal.LeaseTerm, l.LastTerm.Load())
		l.life.Journal.Load().Set(journal.ValidUntil, uint64(l.validUntil.Load()))
	}
}

// Learn notes what a leader offers.
func (l *Table) Learn(reply *metapb.HeartbeatReply) {
	l.granted.Store(int64(reply.LeasesMax))
	l.TakesTurns.Store(reply.Understands&uint32(metapb.Feature_FEATURE_TURNS) != 0)
	l.former.offered.Store(reply.Understands&uint32(metapb.Feature_FEATURE_REGAIN) != 0)
}

// GiveUp follows detach if no leader will keep the old leases for this client.
func (l *Table) GiveUp() { l.wasValidUntil.Store(0) }

// EndSession is detach for a session that has ended.
func (l *Table) EndSession() {
	l.Detach()
	l.GiveUp()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.former.drop() // after a restore, the same version may stand for other names
}

// Renew makes leases valid for longer, if the client is still attached to that leader: the reply to
// a heartbeat may come after the session has ended.
func (l *Table) Renew(term uint64, until int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.beats++
	if l.term == term && !l.revoked {
		l.validate(until)
	}
}

// keepLocked continues with a lease that the leader has left to this client: no other session had
// one at any time. Writes in progress and queued changes refer to the same Entry.
//
// +checklocks:l.mu
func (l *Table) keepLocked(at RequestTime, n *Entry, g *metapb.Lease) {
	// The new leader's recall may have overtaken its reply. It waits for the rest of a write, which needs the lease.
	awaited := n.Writes() && n.Recalled() && (n.Pins > 0 || n.Parts != nil)
	if !awaited && !l.accepts(n.Ino, at) {
		return
	}
	n.step(stepOf(&metapb.Lease{Exclusive: true, Stripes: n.Ranges})) // the new leader does not know the ranges
	n.Serial, n.by, n.unlocked = g.Serial, at, g.Unlocked
	n.Opened, n.Own, n.ShownMtime = false, false, dfs.Time{}
	l.insertLocked(n)
	l.names += len(n.Names)
}

// revokedLocked ends all leases: the leader has replied to a request from at that the session has
// none. So a virtual machine finds out that its hypervisor has paused it. Its clocks stood still
// meanwhile, and by them the leases are valid. The next heartbeat, which is sent now, does the
// rest.
//
// +checklocks:l.mu
func (l *Table) revokedLocked(at RequestTime) {
	if l.term == 0 || at <= l.since {
		return // the request is from before the leader knew this client
	}
	l.revoked = true
	l.validUntil.Store(0)
	l.wasValidUntil.Store(0)
	l.on.Revoked()
}
