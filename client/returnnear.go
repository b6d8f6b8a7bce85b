package client

import (
	"slices"
	"time"

	"dfs"
	"dfs/client/fetch"
	"dfs/proto/metapb"
)

// Another mount often goes through files that this one has made or read one after the other. Each lease would cost it a
// recall. So when recalls go from one file to the next, the client returns the leases on the next files too, as far as no
// program uses them.

const (
	returnFirst = 16                    // inode numbers to look at after the second recall; later ones look at four times as many
	returnAgain = 50 * time.Millisecond // before the client looks at the same ones again: many recalls can come at once
)

// recallWalk is the inode numbers that the client has looked at last.
type recallWalk struct {
	streams  fetch.Streams[bool] // by whether the leader wanted shared leases
	from, to dfs.Ino
	at       time.Time
	last     [8]recalledFile // the latest recalls
}

type recalledFile struct {
	ino       dfs.Ino
	downgrade bool
}

// repeats reports whether one of the latest recalls was of the same file. Two mounts that share a log do not walk.
func (r *recallWalk) repeats(ino dfs.Ino, downgrade bool) bool {
	if slices.Contains(r.last[:], recalledFile{ino, downgrade}) {
		return true
	}
	copy(r.last[1:], r.last[:])
	r.last[0] = recalledFile{ino, downgrade}
	return false
}

// nextRecalls notes the recall of a file, and returns the inode numbers that another client is likely to want next.
func (a *advisor) nextRecalls(ino dfs.Ino, downgrade bool) (from, to dfs.Ino) {
	r := &a.walk
	if !useReturnNear.on() || r.repeats(ino, downgrade) {
		return 0, 0
	}
	w := dfs.Ino(r.streams.Advise(downgrade, int64(ino), nearSpan, returnFirst, 4, nearMost))
	if w == 0 || r.from <= ino && ino < r.to && time.Since(r.at) <= returnAgain {
		return 0, 0
	}
	r.from, r.to, r.at = ino-min(ino, w/4), ino+w, time.Now()
	return r.from, r.to
}

// returnNear returns leases on files with inode numbers near the recalled one, or makes them shared, as the leader wants
// that one.
func (r *recall) returnNear() {
	fs := r.fs
	var from, to dfs.Ino
	fs.leases.mu.Lock()
	if r.lease.leaf {
		from, to = fs.advice.nextRecalls(r.ino, r.downgrade)
	}
	fs.leases.mu.Unlock()
	if from < to {
		fs.returnLeases(fs.giveUpLeases(idleFiles(fs.leases, from, to), r.downgrade)...)
	}
}

// giveUpLeases ends leases or makes them shared, except those on inodes in use. The caller returns the result to the leader.
func (fs *FS) giveUpLeases(inos []dfs.Ino, downgrade bool) []*metapb.Returned {
	if downgrade {
		return fs.share(inos)
	}
	return fs.evict(inos)
}

// idleFiles lists small files with numbers in [from, to) whose leases no program needs now.
func idleFiles(l *leases, from, to dfs.Ino) (list []dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for ino := from; ino < to; ino++ {
		if n := l.entry(ino); n != nil && n.leaf && n.idle() && n.attr.Size <= nearBytes {
			list = append(list, ino)
		}
	}
	return list
}

// share makes exclusive leases shared, except those on inodes in use.
func (fs *FS) share(inos []dfs.Ino) (back []*metapb.Returned) {
	l := fs.leases
	fs.files.mu.RLock() // no file may be opened meanwhile and written under the exclusive lease
	defer fs.files.mu.RUnlock()
	inos = slices.DeleteFunc(inos, func(ino dfs.Ino) bool { return fs.files.inodes[ino] != nil })
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ino := range inos {
		if n := l.entry(ino); n != nil && n.Mode() == modeExclusive && n.idle() {
			l.downgrade(n, n.serial)
			back = append(back, &metapb.Returned{Ino: uint64(ino), Serial: n.serial, Shared: true})
		}
	}
	return back
}
