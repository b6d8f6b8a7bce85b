package lease

import (
	"cmp"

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

// evictBatch returns how many inodes go at once from a full cache for so many. Most of the passing ones must stay.
func evictBatch(inodes int) int { return min(inodes/evictShare, passingMax/8) }

// bounds returns how many inodes and names the client caches. It leaves room for as many leases again:
// the leader counts them until it hears of the eviction.
func (l *Table) bounds() (inodes, names int) {
	inodes = int(max(l.Metadata.Load()-l.on.ExtentBytes(), 0) / inodeBytes)
	return min(inodes, int(cmp.Or(l.granted.Load(), grantedOld)/2)), inodes * inodeNames
}

// Room returns how many new inodes the client can cache at once.
//
// +checklocks:l.mu
func (l *Table) Room() uint64 {
	inodes, _ := l.bounds()
	if l.Crowded() {
		inodes = passingRoom(inodes)
	}
	return uint64(inodes)
}

// WakeEvictLocked wakes evictLoop if too much is cached.
//
// +checklocks:l.mu
func (l *Table) WakeEvictLocked() {
	nodesMax, namesMax := l.bounds()
	if l.unevicted > nodesMax { // they are in use, and each try would pass them all
		nodesMax = l.unevicted + evictBatch(l.unevicted)
	}
	if len(l.inodes) > nodesMax || l.names > namesMax || len(l.Evicted) > ReturnsMax {
		l.Evicting.Wake()
	}
}

// Idle reports whether nothing needs the lease.
func (n *Entry) Idle() bool {
	return n.Pins == 0 && !n.Parts.Awaited() && n.Queued == 0 && n.Busy == 0 && !n.LocksUnsent && !n.Recalled() && n.Serial != 0
}

// Crowded reports whether new leases soon make the client evict old ones.
//
// +checklocks:l.mu
func (l *Table) Crowded() bool {
	nodesMax, _ := l.bounds()
	return len(l.inodes) >= nodesMax-2*evictBatch(nodesMax)
}

// LeastUsed lists the inodes to evict, by the table's order. If there are too many names, it drops those of
// folders in the same order. Their leases stay, because the kernel may have names under them.
//
// For that reason Evict spares some folders of the list. The kernel should drop their listings all the same, since their files are
// going: a walk that has a listing without attributes would look up each file on its own.
func (l *Table) LeastUsed() (old []dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	nodesMax, namesMax := l.bounds()
	if len(l.inodes)+len(l.former.places) > nodesMax+nodesMax/evictShare {
		l.former.drop()
	}
	excess := 0
	if len(l.inodes) > nodesMax {
		excess = len(l.inodes) - nodesMax + evictBatch(nodesMax)
		l.order.fit(nodesMax)
	}
	if l.names > namesMax {
		namesMax -= namesMax / evictShare
	}
	for n := range l.order.all() {
		if excess <= 0 && l.names <= namesMax {
			break
		}
		if l.names > namesMax && n.Idle() {
			l.evictNames(n)
		}
		if excess > 0 && n.Idle() {
			if old = append(old, n.Ino); l.evictable(n) {
				excess--
			}
		}
	}
	return old
}

// evictable reports whether a lease can be evicted now. That of a folder stays while the kernel has
// names under it.
//
// +checklocks:l.mu
func (l *Table) evictable(n *Entry) bool {
	return n.Idle() && (n.Leaf || !l.on.HasNames(n.Ino))
}

// TakeEvicted ends a round of evictions, and returns what EvictNameless has evicted.
func (l *Table) TakeEvicted() (back []*metapb.Returned) {
	l.mu.Lock()
	defer l.mu.Unlock()
	back, l.Evicted, l.unevicted = l.Evicted, nil, len(l.inodes)
	return back
}

// EvictNameless evicts leases on inodes without a name, as far as closed returns them.
func (l *Table) EvictNameless(closed func([]dfs.Ino) []dfs.Ino) {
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
		if n := l.inodes[ino]; n != nil && n.Idle() {
			l.Evicted = append(l.Evicted, l.evictLocked(n))
		}
	}
}

// evictLocked removes a lease, and returns what the leader has to learn.
//
// +checklocks:l.mu
func (l *Table) evictLocked(n *Entry) *metapb.Returned {
	l.order.evicting(n)
	l.RemoveLocked(n, n.Serial)
	return &metapb.Returned{Ino: uint64(n.Ino), Serial: n.Serial}
}

// RemoveLocked ends a lease. serial is as in downgrade.
//
// +checklocks:l.mu
func (l *Table) RemoveLocked(n *Entry, serial uint64) {
	l.clock.recalled(n.Ino, serial)
	l.on.Ending(n)
	n.step(stepEnd)
	l.names -= len(n.Names)
	l.order.remove(n)
	delete(l.inodes, n.Ino)
	n.Extents.Release()
}

const ReturnsMax = 8 << 10 // in one request

// unusedBeats is how many heartbeats make a lease unused.
const unusedBeats = 30

// Unused lists the leases that programs have not used lately.
func (l *Table) Unused() (inos []dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for ino, n := range l.inodes {
		if l.beats-n.used > unusedBeats {
			inos = append(inos, ino)
		}
	}
	return inos
}

// Evict ends those of the leases that can go now. The caller returns them to the leader. folders says that a folder may be among them.
func (l *Table) Evict(inos []dfs.Ino) (back []*metapb.Returned, folders bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ino := range inos {
		if n := l.inodes[ino]; n != nil && l.evictable(n) {
			folders = folders || !n.Leaf
			back = append(back, l.evictLocked(n))
		}
	}
	return back, folders
}

// Share makes those of the leases shared that are exclusive and idle. The caller reports them to the leader.
func (l *Table) Share(inos []dfs.Ino) (back []*metapb.Returned) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ino := range inos {
		if n := l.inodes[ino]; n != nil && n.Mode() == Exclusive && n.Idle() {
			l.Downgrade(n, n.Serial)
			back = append(back, &metapb.Returned{Ino: uint64(ino), Serial: n.Serial, Shared: true})
		}
	}
	return back
}

// IdleFiles lists small files with numbers in [from, to) whose leases no program needs now.
func (l *Table) IdleFiles(from, to dfs.Ino) (inos []dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for ino := from; ino < to; ino++ {
		if n := l.inodes[ino]; n != nil && n.Leaf && n.Idle() && n.Attr.Size <= SmallBytes {
			inos = append(inos, ino)
		}
	}
	return inos
}
