package client

import (
	"slices"

	"dfs"
	"dfs/proto/metapb"
)

// sentChange is a change that the leader is making for this client.
type sentChange struct {
	at    requestTime
	inos  []dfs.Ino
	names []nameIn // that the change is about, once it may have been sent
}

// nameIn is a name in a folder.
type nameIn struct {
	parent dfs.Ino
	name   string
}

// namesOf lists the names that a change is about.
func namesOf(m *metapb.Mutation) []nameIn {
	in := func(parent uint64, name []byte) nameIn { return nameIn{dfs.Ino(parent), string(name)} }
	switch {
	case m.GetCreate() != nil:
		return []nameIn{in(m.GetCreate().Parent, m.GetCreate().Name)}
	case m.GetUnlink() != nil:
		return []nameIn{in(m.GetUnlink().Parent, m.GetUnlink().Name)}
	case m.GetRmdir() != nil:
		return []nameIn{in(m.GetRmdir().Parent, m.GetRmdir().Name)}
	case m.GetLink() != nil:
		return []nameIn{in(m.GetLink().Parent, m.GetLink().Name)}
	case m.GetRename() != nil:
		r := m.GetRename()
		return []nameIn{in(r.Parent, r.Name), in(r.NewParent, r.NewName)}
	}
	return nil
}

// begin is called before a change of inodes is sent to the leader. Until end, no reply about them
// is cached, and they are not changed in memory.
func (l *leases) begin(inos []dfs.Ino) sentChange {
	inos = slices.Clone(inos)
	l.mu.Lock()
	defer l.mu.Unlock()
	slices.Sort(inos)
	inos = slices.DeleteFunc(slices.Compact(inos), func(ino dfs.Ino) bool { return ino == 0 })
	for _, ino := range inos {
		l.clock.changed(ino)
		l.busy[ino]++
		if n := l.inodes[ino]; n != nil {
			n.busy = l.busy[ino]
			if n.stripes == nil { // else this may be a commit
				n.parts = nil // the kernel allows no other change of a file during a write
			}
		}
	}
	return sentChange{at: l.clock.next(), inos: inos}
}

// end caches what the leader has replied. alone is the request time from which the client knows the
// names that the change is about, if nothing else has happened to their folders; else it is 0.
func (l *leases) end(a sentChange, granted []*metapb.Lease) (alone requestTime) {
	l.mu.Lock()
	defer l.mu.Unlock()
	free := true
	for _, ino := range a.inos {
		if l.busy[ino]--; l.busy[ino] == 0 {
			delete(l.busy, ino)
		}
		free = free && l.unchanged(ino, a.at)
		if n := l.inodes[ino]; n != nil {
			n.busy = l.busy[ino]
			n.cached = n.cached && n.queued > 0
			n.quietSince = l.life.clock()
		}
		l.clock.changed(ino)
	}
	for _, c := range a.names {
		if n := l.inodes[c.parent]; n != nil {
			l.dropName(n, c.name)
		}
		if k := l.keptOf(c.parent); k != nil { // the leader may have made the change before it began to note changes
			k.drop(c.name)
		}
	}
	if len(a.names) > 1 { // a rename may have moved a folder whose name was not cached, and a listing names the parent
		l.pages.dropBelow(a.names[0].parent, a.names[1].parent)
	}
	for _, g := range granted {
		l.cacheLeaseLocked(a.at, g)
	}
	for _, c := range a.names {
		n := l.inodes[c.parent]
		free = free && n != nil && n.covers(a.at)
	}
	l.news.Wake()
	if !free {
		return 0
	}
	return l.clock.next()
}

// endUnknown is end for a change whose outcome is unknown.
func (l *leases) endUnknown(a sentChange) {
	l.mu.Lock()
	for _, ino := range a.inos {
		if n := l.inodes[ino]; n != nil && n.queued == 0 {
			l.invalidate(n)
		}
	}
	l.mu.Unlock()
	l.end(a, nil)
}

// cacheCommitted caches a file's attributes after a commit. With nil, the leader has not sent them:
// the client drops the old ones, and keeps the lease.
func (l *leases) cacheCommitted(ino dfs.Ino, attr *dfs.Attr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clock.committed(ino)
	if attr == nil {
		l.clock.changed(ino)
	}
	switch n := l.inodes[ino]; {
	case n == nil:
	case attr == nil:
		n.cached = n.cached && n.queued > 0
	case n.cached:
		n.cacheAttr(attr)
	case n.attr.Change < attr.Change:
		n.attr = *attr // so that no older ones are cached later
	}
}

// isBusy reports whether the leader is making a change of the inode for this client.
func (l *leases) isBusy(ino dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.busy[ino] > 0
}

// changing is isBusy under the lock.
//
// +checklocks:l.mu
func (l *leases) changing(ino dfs.Ino) bool { return l.busy[ino] > 0 }

// awaitChanges waits until the leader has made those changes.
func (l *leases) awaitChanges(ino dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.busy[ino] > 0 && l.waitLocked(l.life.ctx) == nil {
	}
}
