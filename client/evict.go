package client

import (
	"cmp"
	"slices"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// Bounds of what is cached under leases.
const (
	inodeBytes = 1 << 10   // of memory for an inode, with inodeNames
	inodeNames = 8         // names of all folders, for each inode
	grantedOld = 128 << 10 // leases that a leader grants if it does not say how many
	evictShare = 16        // this part of the inodes is evicted when there are too many
)

// bounds returns how many inodes and names the client caches. It leaves room for as many leases again:
// the leader counts them until it hears of the eviction.
func (l *leases) bounds() (inodes, names int) {
	inodes = int(max(l.metadata.Load()-l.on.extentBytes(), 0) / inodeBytes)
	return min(inodes, int(cmp.Or(l.granted.Load(), grantedOld)/2)), inodes * inodeNames
}

// wakeEvictLocked wakes evictLoop if too much is cached.
//
// +checklocks:l.mu
func (l *leases) wakeEvictLocked() {
	nodesMax, namesMax := l.bounds()
	if len(l.inodes) > nodesMax || l.names > namesMax || len(l.evicted) > returnsMax {
		l.evicting.Wake()
	}
}

// idle reports whether nothing needs the lease.
func (n *cachedInode) idle() bool {
	return n.pins == 0 && !n.parts.awaited() && n.queued == 0 && n.busy == 0 && !n.locksUnsent && !n.recalled() && n.serial != 0
}

// evictLoop evicts the least recently used leases when there are too many, and those of inodes
// without a name.
func (fs *FS) evictLoop() {
	for trimmed, next := time.Now(), evictEvery; fs.leases.evicting.Wait(fs.ctx, next); {
		if next = evictEvery; fs.link.rest.asleep.Load() {
			next = restBeat // it has no leases
		}
		if shareMetadata(fs); fs.life.journaled.Load() && time.Since(trimmed) > trimEvery {
			fs.cfg.Journal.Trim()
			trimmed = time.Now()
		}
		fs.returnLeases(slices.Concat(fs.evict(fs.leases.leastUsed()), fs.leases.takeEvicted(), trimPageLeases(fs))...)
	}
}

// crowded reports whether new leases soon make the client evict old ones.
//
// +checklocks:l.mu
func (l *leases) crowded() bool {
	nodesMax, _ := l.bounds()
	return len(l.inodes) >= nodesMax-2*nodesMax/evictShare
}

// leastUsed lists the inodes to evict, the least recently used first. If there are too many names, it drops those of
// folders in the same order. Their leases stay, because the kernel may have names under them.
func (l *leases) leastUsed() (old []dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	nodesMax, namesMax := l.bounds()
	if len(l.inodes)+len(l.former.places) > nodesMax+nodesMax/evictShare {
		l.former.drop()
	}
	excess := 0
	if len(l.inodes) > nodesMax {
		excess = len(l.inodes) - nodesMax + nodesMax/evictShare
	}
	if l.names > namesMax {
		namesMax -= namesMax / evictShare
	}
	for e := l.order.Front(); e != nil && (len(old) < excess || l.names > namesMax); e = e.Next() {
		n := e.Value.(*cachedInode)
		if l.names > namesMax && n.idle() {
			l.dropNames(n)
		}
		if len(old) < excess && l.evictable(n) {
			old = append(old, n.ino)
		}
	}
	return old
}

// evictable reports whether a lease can be evicted now. That of a folder stays while the kernel has
// names under it.
//
// +checklocks:l.mu
func (l *leases) evictable(n *cachedInode) bool {
	return n.idle() && (n.leaf || !l.on.hasNames(n.ino))
}

// evict evicts leases, except those on inodes in use. The caller returns the result to the leader.
func (fs *FS) evict(inos []dfs.Ino) (back []*metapb.Returned) {
	if len(inos) == 0 {
		return nil
	}
	l, folders := fs.leases, false
	fs.files.mu.RLock() // until the leases are gone: no file may be opened meanwhile whose pages the kernel has under them
	inos = slices.DeleteFunc(inos, func(ino dfs.Ino) bool { return fs.files.inodes[ino] != nil })
	l.mu.Lock()
	for _, ino := range inos {
		if n := l.entry(ino); n != nil && l.evictable(n) {
			folders = folders || !n.leaf
			back = append(back, l.evictLeaseLocked(n))
		}
	}
	l.mu.Unlock()
	fs.files.mu.RUnlock()
	for _, ino := range inos { // a program may have opened it just now
		if in := fs.find(ino); in != nil {
			in.invalidate()
			in.release()
		}
	}
	if len(inos) > 0 {
		fs.kernel.invalidateKernel(folders, inos...)
	}
	return back
}

// takeEvicted returns what evictNameless has evicted.
func (l *leases) takeEvicted() (back []*metapb.Returned) {
	l.mu.Lock()
	defer l.mu.Unlock()
	back, l.evicted = l.evicted, nil
	return back
}

// evictNameless evicts leases on inodes without a name, as far as closed returns them.
func (l *leases) evictNameless(closed func([]dfs.Ino) []dfs.Ino) {
	l.mu.Lock()
	gone := l.nameless
	l.nameless = nil
	l.mu.Unlock()
	if len(gone) == 0 {
		return
	}
	gone = closed(gone)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ino := range gone {
		if n := l.inodes[ino]; n != nil && n.idle() {
			l.evicted = append(l.evicted, l.evictLeaseLocked(n))
		}
	}
}

// evictLeaseLocked removes a lease, and returns what the leader has to learn.
//
// +checklocks:l.mu
func (l *leases) evictLeaseLocked(n *cachedInode) *metapb.Returned {
	l.removeLocked(n, n.serial)
	return &metapb.Returned{Ino: uint64(n.ino), Serial: n.serial}
}

// removeLocked ends a lease. serial is as in downgrade.
//
// +checklocks:l.mu
func (l *leases) removeLocked(n *cachedInode, serial uint64) {
	l.clock.recalled(n.ino, serial)
	l.on.ending(n)
	n.step(stepEnd)
	l.names -= len(n.names)
	l.order.Remove(n.place)
	delete(l.inodes, n.ino)
	n.closed.reset()
}

const (
	evictEvery = time.Second
	trimEvery  = 3 * time.Second // of the journal
)
