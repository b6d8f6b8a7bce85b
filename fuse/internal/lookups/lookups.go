package lookups

import (
	"strings"
	"sync"

	"dfs"
)

// Table is the inodes that the kernel knows, or is about to know. It takes a reply over when the
// calling thread runs again, and sends FORGET when it has forgotten the inode.
type Table struct {
	stripes [64]stripe
}

type stripe struct {
	mu sync.Mutex
	of map[dfs.Ino]Known
}

// Known is what is remembered of one inode. It is a single number, because the kernel may know
// millions.
type Known uint64

// byWALIndex marks an inode that the kernel has looked up by a name of an SQLite index.
const byWALIndex Known = 1 << 63

// bySnapshotLease marks a file whose attributes the kernel may have under the lease on its snapshot.
const bySnapshotLease Known = 1 << 62

// Times returns how many lookups of the inode the kernel has not forgotten.
func (k Known) Times() uint64 { return uint64(k &^ (byWALIndex | bySnapshotLease)) }

// WALIndex reports whether the inode is marked byWALIndex.
func (k Known) WALIndex() bool { return k&byWALIndex != 0 }

// lock locks the stripe that an inode is in.
func (l *Table) lock(ino dfs.Ino) *stripe {
	s := &l.stripes[ino%dfs.Ino(len(l.stripes))]
	s.mu.Lock()
	return s
}

// Add counts a reply that is about to be sent. It reports whether the kernel may know the inode
// already.
func (l *Table) Add(ino dfs.Ino, name string) (again bool) {
	s := l.lock(ino)
	defer s.mu.Unlock()
	if s.of == nil {
		s.of = map[dfs.Ino]Known{}
	}
	k := s.of[ino]
	again = k.Times() > 0
	k++
	if strings.HasSuffix(name, walIndexSuffix) {
		k |= byWALIndex
	}
	s.of[ino] = k
	return again
}

// Forgotten subtracts what the kernel has forgotten. Some of it may be from earlier processes.
func (l *Table) Forgotten(ino dfs.Ino, times uint64) {
	s := l.lock(ino)
	defer s.mu.Unlock()
	if k := s.of[ino]; k.Times() > times {
		s.of[ino] = k - Known(times)
		return
	}
	if delete(s.of, ino); len(s.of) == 0 {
		s.of = nil // a map never shrinks
	}
}

// Of is zero for an inode that the kernel does not know.
func (l *Table) Of(ino dfs.Ino) Known {
	s := l.lock(ino)
	defer s.mu.Unlock()
	return s.of[ino]
}

// Lease marks a file of a snapshot. The kernel may know it from an earlier process.
func (l *Table) Lease(ino dfs.Ino) {
	s := l.lock(ino)
	defer s.mu.Unlock()
	if s.of == nil {
		s.of = map[dfs.Ino]Known{}
	}
	s.of[ino] |= bySnapshotLease
}

// Leased lists the files that Lease has marked.
func (l *Table) Leased() (inos []dfs.Ino) {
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

// walIndexSuffix is how the names of the indexes of SQLite end (https://www.sqlite.org/walformat.html).
const walIndexSuffix = "-shm"
