package client

import (
	"slices"
	"sync"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// Another mount often goes through files that this one has made or read one after the other. Each lease would cost it a
// recall. So when recalls go from one file to the next, the client returns the leases on the next files too, as far as no
// program uses them.

const (
	returnFirst = 16                    // inode numbers to look at after the second recall; later ones look at four times as many
	returnAgain = 50 * time.Millisecond // before the client looks at the same ones again: many recalls can come at once
)

// returned is the inode numbers that the client has looked at last.
type returned struct {
	mu       sync.Mutex
	from, to dfs.Ino
	at       time.Time
	last     [8]recalledFile // the latest recalls
}

type recalledFile struct {
	ino       dfs.Ino
	downgrade bool
}

// repeats reports whether one of the latest recalls was of the same file. Two mounts that share a log do not walk.
func (r *returned) repeats(ino dfs.Ino, downgrade bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.Contains(r.last[:], recalledFile{ino, downgrade}) {
		return true
	}
	copy(r.last[1:], r.last[:])
	r.last[0] = recalledFile{ino, downgrade}
	return false
}

// begin reports whether it is time to look at the numbers around ino.
func (r *returned) begin(ino, from, to dfs.Ino) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); ino < r.from || ino >= r.to || now.Sub(r.at) > returnAgain {
		r.from, r.to, r.at = from, to, now
		return true
	}
	return false
}

// returnNear returns leases on files with inode numbers near the recalled one, or makes them shared, as the leader wants
// that one.
func (r *recall) returnNear() {
	fs := r.fs
	fs.leases.mu.Lock()
	leaf := r.lease.leaf
	fs.leases.mu.Unlock()
	if !leaf || fs.returned.repeats(r.ino, r.downgrade) {
		return
	}
	w := dfs.Ino(fs.recalled.Advise(r.downgrade, int64(r.ino), nearSpan, returnFirst, 4, nearMost))
	from, to := r.ino-min(r.ino, w/4), r.ino+w
	if w == 0 || !fs.returned.begin(r.ino, from, to) {
		return
	}
	fs.returnLeases(fs.giveUpLeases(fs.leases.idleFiles(from, to), r.downgrade)...)
}

// giveUpLeases ends leases or makes them shared, except those on inodes in use. The caller returns the result to the leader.
func (fs *FS) giveUpLeases(inos []dfs.Ino, downgrade bool) []*metapb.Returned {
	if downgrade {
		return fs.share(inos)
	}
	return fs.evict(inos)
}

// idleFiles lists small files with numbers in [from, to) whose leases no program needs now.
func (l *leases) idleFiles(from, to dfs.Ino) (list []dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for ino := from; ino < to; ino++ {
		if n := l.inodes[ino]; n != nil && n.leaf && n.idle() && n.attr.Size <= nearBytes {
			list = append(list, ino)
		}
	}
	return list
}

// share makes exclusive leases shared, except those on inodes in use.
func (fs *FS) share(inos []dfs.Ino) (back []*metapb.Returned) {
	l := fs.leases
	fs.mu.RLock() // no file may be opened meanwhile and written under the exclusive lease
	defer fs.mu.RUnlock()
	inos = slices.DeleteFunc(inos, func(ino dfs.Ino) bool { return fs.inodes[ino] != nil })
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ino := range inos {
		if n := l.inodes[ino]; n != nil && n.exclusive && n.stripes == nil && n.idle() {
			n.exclusive, n.quietSince = false, fs.cfg.Clock()
			l.clock.recalled(ino, n.serial)
			back = append(back, &metapb.Returned{Ino: uint64(ino), Serial: n.serial, Shared: true})
		}
	}
	return back
}
