package fuse

import (
	"strings"
	"sync"

	"dfs"
)

// lookups is the inodes that the kernel knows, or is about to know. It takes a reply over when the
// calling thread runs again, and sends FORGET when it has forgotten the inode.
type lookups struct {
	stripes [64]lookupStripe
}

type lookupStripe struct {
	mu sync.Mutex
	of map[dfs.Ino]knownInode
}

// knownInode is what is remembered of one inode. It is a single number, because the kernel may know
// millions.
type knownInode uint64

// byWALIndex marks an inode that the kernel has looked up by a name of an SQLite index.
const byWALIndex knownInode = 1 << 63

// bySnapshotLease marks a file whose attributes the kernel may have under the lease on its snapshot.
const bySnapshotLease knownInode = 1 << 62

// times returns how many lookups of the inode the kernel has not forgotten.
func (k knownInode) times() uint64 { return uint64(k &^ (byWALIndex | bySnapshotLease)) }

func (k knownInode) walIndex() bool { return k&byWALIndex != 0 }

// lock locks the stripe that an inode is in.
func (l *lookups) lock(ino dfs.Ino) *lookupStripe {
	s := &l.stripes[ino%dfs.Ino(len(l.stripes))]
	s.mu.Lock()
	return s
}

// add counts a reply that is about to be sent. It reports whether the kernel may know the inode
// already.
func (l *lookups) add(ino dfs.Ino, name string) (again bool) {
	s := l.lock(ino)
	defer s.mu.Unlock()
	if s.of == nil {
		s.of = map[dfs.Ino]knownInode{}
	}
	k := s.of[ino]
	again = k.times() > 0
	k++
	if strings.HasSuffix(name, walIndexSuffix) {
		k |= byWALIndex
	}
	s.of[ino] = k
	return again
}

// forgotten subtracts what the kernel has forgotten. Some of it may be from earlier processes.
func (l *lookups) forgotten(ino dfs.Ino, times uint64) {
	s := l.lock(ino)
	defer s.mu.Unlock()
	if k := s.of[ino]; k.times() > times {
		s.of[ino] = k - knownInode(times)
		return
	}
	if delete(s.of, ino); len(s.of) == 0 {
		s.of = nil // a map never shrinks
	}
}

func (l *lookups) of(ino dfs.Ino) knownInode {
	s := l.lock(ino)
	defer s.mu.Unlock()
	return s.of[ino]
}

// lease marks a file of a snapshot. The kernel may know it from an earlier process.
func (l *lookups) lease(ino dfs.Ino) {
	s := l.lock(ino)
	defer s.mu.Unlock()
	if s.of == nil {
		s.of = map[dfs.Ino]knownInode{}
	}
	s.of[ino] |= bySnapshotLease
}

// leased lists the files that lease has marked.
func (l *lookups) leased() (inos []dfs.Ino) {
	for i := range l.stripes {
		s := l.lock(dfs.Ino(i))
		for ino, k := range s.of {
			if k&bySnapshotLease != 0 {
				inos = append(inos, ino)
			}
		}
		s.mu.Unlock()
	}
	return inos
}
