package client

import (
	"maps"
	"slices"
	"time"

	"dfs"
	"dfs/client/journal"
	"dfs/proto/metapb"
)

// attachedTo reports whether the client is attached to the leader of that term.
func (l *leases) attachedTo(term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.term == term && term != 0 && !l.revoked
}

// leasesToKeep lists inodes with exclusive leases that the client keeps when it attaches to another
// leader: they have uncommitted bytes, or are being written. striped has those with stripe leases again.
func (l *leases) leasesToKeep() (inos, striped []uint64) {
	for _, in := range l.fs.snapshot() {
		in.mu.Lock()
		dirty := in.data.shown() || len(in.data.stores) > 0
		in.mu.Unlock()
		l.mu.Lock()
		if n := l.inodes[in.ino]; n != nil && n.exclusive && (dirty || n.pins > 0 || n.parts.awaited()) {
			if inos = append(inos, uint64(in.ino)); n.stripes != nil {
				striped = append(striped, uint64(in.ino))
			}
		}
		l.mu.Unlock()
	}
	return inos, striped
}

// anyPinned reports whether a write is in progress.
//
// +checklocks:l.mu
func (l *leases) anyPinned() bool {
	for _, n := range l.inodes {
		if n.pins > 0 {
			return true
		}
	}
	return false
}

const (
	detachWait = time.Second // for writes that wait for memory
	detachPoll = time.Millisecond
)

// detach ends all answers from memory, because there is another leader or session.
func (l *leases) detach() {
	l.mu.Lock()
	defer l.mu.Unlock()
	until := l.validUntil.Swap(0)
	if until != 0 {
		l.wasValidUntil.Store(until)
	}
	if l.fs.cfg.Clock() < until {
		for _, n := range l.inodes {
			l.keptPages.note(n)
		}
		l.former.keep(l.order)
	}
	l.round++
	for end := time.Now().Add(detachWait); l.anyPinned() && time.Now().Before(end); {
		l.mu.Unlock()
		l.fs.sleep(detachPoll)
		l.mu.Lock()
	}
	l.term = 0
	l.grants.dropAll()
	l.validUntil.Store(0)
	l.clock.restart()
}

// invalidateAll makes the kernel forget all that it has cached under leases. It does not wait for
// names: a request that has a folder's lock in the kernel may itself wait for another session.
func (l *leases) invalidateAll() {
	l.mu.Lock()
	inos := slices.Collect(maps.Keys(l.inodes))
	l.mu.Unlock()
	l.fs.invalidateKernel(true, inos...)
	l.fs.wg.Go(l.fs.expireAllNames)
}

// dropAll drops all leases, because they are of another term or session.
func (l *leases) dropAll() { l.replace(func(map[dfs.Ino]*cachedInode) {}) }

// replace is dropAll, and next may put something else in their place. next runs under l.mu, and
// gets the old leases.
func (l *leases) replace(next func(old map[dfs.Ino]*cachedInode)) {
	l.mu.Lock()
	old := l.inodes
	l.inodes, l.names, l.evicted, l.kept = map[dfs.Ino]*cachedInode{}, 0, nil, nil
	l.order.Init()
	l.keptPages.endAll()
	l.fs.advice.forgetAll()
	for _, n := range old {
		n.closed.reset()
	}
	next(old)
	l.news.Wake()
	l.mu.Unlock()
	for _, in := range l.fs.snapshot() {
		in.invalidate()
	}
	inos := slices.Collect(maps.Keys(old))
	l.fs.invalidateKernel(true, inos...)
}

// noteAcquired notes an exclusive lease of a session that is about to be used, for uncommitted
// bytes of the last one. The client answers nothing under it before the session has attached.
// leasesToKeep then lists it.
func (l *leases) noteAcquired(ino dfs.Ino, granted []*metapb.Lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range granted {
		if dfs.Ino(g.Ino) == ino && g.Exclusive && l.inodes[ino] == nil {
			n := l.addLocked(ino)
			n.serial, n.exclusive = g.Serial, true
		}
	}
}

// attach begins to use leases of a leader. kept is those that the leader has left to this client.
// at is the request time of the heartbeat: leases that were recalled since are gone.
func (l *leases) attach(term uint64, until int64, at requestTime, kept []*metapb.Lease) {
	l.replace(func(old map[dfs.Ino]*cachedInode) {
		l.term = term
		if l.lastTerm.Store(term); l.fs.journaled.Load() {
			l.fs.cfg.Journal.Set(journal.LeaseTerm, term)
		}
		l.since, l.revoked = l.clock.next(), false
		for _, g := range kept {
			if n := old[dfs.Ino(g.Ino)]; n != nil && g.Exclusive {
				l.keepLocked(at, n, g)
			} else if g.Stripes == nil { // the new leader does not know the stripes
				l.cacheLeaseLocked(at, g)
			}
		}
	})
	l.validate(until)
}

// validate makes the leases valid until a time.
func (l *leases) validate(until int64) {
	if l.validUntil.Store(until); l.fs.journaled.Load() {
		l.fs.cfg.Journal.Set(journal.ValidUntil, uint64(until))
	}
}

// renew makes leases valid for longer, if the client is still attached to that leader: the reply to
// a heartbeat may come after the session has ended.
func (l *leases) renew(term uint64, until int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.beats++
	if l.term == term && !l.revoked {
		l.validate(until)
	}
}

// keepLocked continues with a lease that the leader has left to this client: no other session had
// one at any time. Writes in progress and queued changes refer to the same cachedInode.
//
// +checklocks:l.mu
func (l *leases) keepLocked(at requestTime, n *cachedInode, g *metapb.Lease) {
	if !l.accepts(n.ino, at) {
		return
	}
	n.serial, n.by, n.exclusive, n.unlocked = g.Serial, at, g.Exclusive, g.Unlocked
	n.opened, n.own, n.shownMtime = false, false, dfs.Time{}
	n.place = l.order.PushBack(n)
	l.inodes[n.ino] = n
	l.names += len(n.names)
}

// revokedLocked ends all leases: the leader has replied to a request from at that the session has
// none. So a virtual machine finds out that its hypervisor has paused it. Its clocks stood still
// meanwhile, and by them the leases are valid. The next heartbeat, which is sent now, does the
// rest.
//
// +checklocks:l.mu
func (l *leases) revokedLocked(at requestTime) {
	if l.term == 0 || at <= l.since {
		return // the request is from before the leader knew this client
	}
	l.revoked = true
	l.validUntil.Store(0)
	l.wasValidUntil.Store(0)
	l.fs.beatNow()
}
