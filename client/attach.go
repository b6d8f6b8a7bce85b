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
func (fs *FS) leasesToKeep() (inos, striped []uint64) {
	l := fs.leases
	for _, in := range fs.snapshot() {
		in.mu.Lock()
		dirty := in.data.shown() || len(in.data.stores) > 0
		in.mu.Unlock()
		l.mu.Lock()
		if n := l.entry(in.ino); n != nil && n.writes() && (dirty || n.pins > 0 || n.parts.awaited()) {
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
	if l.life.clock() < until {
		l.on.detaching()
		l.former.keep(l.order)
	}
	l.round++
	for end := time.Now().Add(detachWait); l.anyPinned() && time.Now().Before(end); {
		l.mu.Unlock()
		l.life.sleep(detachPoll)
		l.mu.Lock()
	}
	l.term = 0
	l.on.detached()
	l.validUntil.Store(0)
	l.clock.restart()
}

// invalidateAll makes the kernel forget all that it has cached under leases. It does not wait for
// names: a request that has a folder's lock in the kernel may itself wait for another session.
func (k *kernelCache) invalidateAll() {
	l := k.leases
	l.mu.Lock()
	var inos []dfs.Ino
	for n := range l.all() {
		inos = append(inos, n.ino)
	}
	l.mu.Unlock()
	k.invalidateKernel(true, inos...)
	k.life.wg.Go(k.expireAllNames)
}

// dropAll drops all leases, because they are of another term or session. It returns their inodes.
func (l *leases) dropAll() []dfs.Ino { return l.replace(func(map[dfs.Ino]*cachedInode) {}) }

// replace is dropAll, and next may put something else in their place. next runs under l.mu, and
// gets the old leases.
func (l *leases) replace(next func(old map[dfs.Ino]*cachedInode)) (dropped []dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.inodes
	l.inodes, l.names, l.evicted, l.kept = map[dfs.Ino]*cachedInode{}, 0, nil, nil
	l.order.Init()
	l.on.allEnded()
	for _, n := range old {
		n.step(stepEnd)
		n.closed.reset()
	}
	next(old)
	l.news.Wake()
	return slices.Collect(maps.Keys(old))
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
			n.serial = g.Serial
			n.step(grantExclusive)
		}
	}
}

// attach begins to use leases of a leader. kept is those that the leader has left to this client.
// at is the request time of the heartbeat: leases that were recalled since are gone. No lease is valid before forget has
// returned, which gets the inodes of the old ones.
func (l *leases) attach(term uint64, until int64, at requestTime, kept []*metapb.Lease, forget func([]dfs.Ino)) {
	forget(l.replace(func(old map[dfs.Ino]*cachedInode) {
		l.term = term
		if l.lastTerm.Store(term); l.life.journaled.Load() {
			l.life.journal.Set(journal.LeaseTerm, term)
		}
		l.since, l.revoked = l.clock.next(), false
		for _, g := range kept {
			if n := old[dfs.Ino(g.Ino)]; n != nil && g.Exclusive {
				l.keepLocked(at, n, g)
			} else if g.Stripes == nil { // the new leader does not know the stripes
				l.cacheLeaseLocked(at, g)
			}
		}
	}))
	l.validate(until)
}

// validate makes the leases valid until a time.
func (l *leases) validate(until int64) {
	if l.validUntil.Store(until); l.life.journaled.Load() {
		l.life.journal.Set(journal.ValidUntil, uint64(until))
	}
}

// noteInJournal tells the next process of which leader the leases are, and how long they are valid.
func (l *leases) noteInJournal() {
	if l.life.journaled.Load() {
		l.life.journal.Set(journal.LeaseTerm, l.lastTerm.Load())
		l.life.journal.Set(journal.ValidUntil, uint64(l.validUntil.Load()))
	}
}

// learn notes what a leader offers.
func (l *leases) learn(reply *metapb.HeartbeatReply) {
	l.granted.Store(int64(reply.LeasesMax))
	l.takesTurns.Store(reply.Understands&uint32(metapb.Feature_FEATURE_TURNS) != 0)
	l.former.offered.Store(reply.Understands&uint32(metapb.Feature_FEATURE_REGAIN) != 0)
}

// giveUp follows detach if no leader will keep the old leases for this client.
func (l *leases) giveUp() { l.wasValidUntil.Store(0) }

// endSession is detach for a session that has ended.
func (l *leases) endSession() {
	l.detach()
	l.giveUp()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.former.drop() // after a restore, the same version may stand for other names
}

// forgetAll makes open files and the kernel forget what the leases on some inodes have covered, which were all leases.
func (fs *FS) forgetAll(inos []dfs.Ino) {
	for _, in := range fs.snapshot() {
		in.invalidate()
	}
	fs.kernel.invalidateKernel(true, inos...)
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
	n.step(stepOf(&metapb.Lease{Exclusive: true, Stripes: n.stripes})) // the new leader does not know the ranges
	n.serial, n.by, n.unlocked = g.Serial, at, g.Unlocked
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
	l.on.revoked()
}
