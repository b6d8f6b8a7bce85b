package replay

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"dfs"
)

// entry is a name in a folder.
type entry struct {
	folder dfs.Ino
	name   string
}

// place is the hash of an entry, because the kernel may know millions.
type place uint64

const (
	nowhere  place = 0 // the kernel has the inode without a valid name
	anywhere place = 1 // the inode has several names
)

// names is the name under which the kernel has last got each inode that it knows. Any earlier name of an inode with one link
// was stale at that time.
type names struct {
	seed  maphash.Seed
	knows func(dfs.Ino) bool

	mu      sync.Mutex
	of      map[dfs.Ino]place
	at      map[place]dfs.Ino
	linked  int // inodes that are anywhere
	watched []place
	touched bool // the kernel has got a watched name
}

func newNames(knows func(dfs.Ino) bool) *names {
	return &names{seed: maphash.MakeSeed(), knows: knows, of: map[dfs.Ino]place{}, at: map[place]dfs.Ino{}}
}

func (n *names) placeOf(e entry) place { return max(anywhere+1, place(maphash.Comparable(n.seed, e))) }

// Given notes that the kernel is about to get an inode under a name. The name is empty for a lookup by handle.
func (r *Replayer) Given(folder dfs.Ino, name string, a *dfs.Attr) {
	if r != nil && r.names != nil {
		r.names.given(entry{folder, name}, a)
	}
}

func (n *names) given(e entry, a *dfs.Attr) {
	p := n.placeOf(e)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.touched = n.touched || slices.Contains(n.watched, p)
	_, known := n.of[a.Ino]
	switch {
	case e.name == "" && known:
	case e.name == "" || a.Nlink > 1 && !a.IsDir():
		n.putLocked(a.Ino, anywhere)
	default:
		n.putLocked(a.Ino, p)
	}
}

// +checklocks:n.mu
func (n *names) putLocked(ino dfs.Ino, p place) {
	n.removeLocked(ino)
	if n.of[ino] = p; p == anywhere {
		n.linked++
	} else if p != nowhere {
		n.at[p] = ino
	}
}

// +checklocks:n.mu
func (n *names) removeLocked(ino dfs.Ino) {
	if was := n.of[ino]; was == anywhere {
		n.linked--
	} else if n.at[was] == ino {
		delete(n.at, was)
	}
	delete(n.of, ino)
}

// Renamed notes a rename through this kernel, before the reply.
func (r *Replayer) Renamed(folder dfs.Ino, name string, newFolder dfs.Ino, newName string, exchange bool) {
	if r != nil && r.names != nil {
		r.names.renamed(entry{folder, name}, entry{newFolder, newName}, exchange)
	}
}

func (n *names) renamed(source, target entry, exchange bool) {
	from, to := n.placeOf(source), n.placeOf(target)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.touched = n.touched || slices.Contains(n.watched, from) || slices.Contains(n.watched, to)
	moved, replaced := n.at[from], n.at[to]
	if moved != 0 {
		n.putLocked(moved, to)
	}
	if replaced != 0 && exchange {
		n.putLocked(replaced, from)
	}
}

// Forget notes that the kernel has forgotten an inode.
func (r *Replayer) Forget(ino dfs.Ino) {
	if r == nil || r.names == nil {
		return
	}
	r.names.mu.Lock()
	defer r.names.mu.Unlock()
	if !r.names.knows(ino) { // under the lock, because it may be getting the inode again
		r.names.removeLocked(ino)
	}
}

// recent is longer than most events take to be replayed.
const recent = 10 * time.Second

// Withholds reports whether a listing shall give the kernel only the name of an entry, and not its inode. That keeps the
// name free for the replay of its event.
func (r *Replayer) Withholds(folder dfs.Ino, name string, a *dfs.Attr) bool {
	if r == nil || r.names == nil || time.Since(time.Unix(a.Ctime.Sec, 0)) > recent {
		return false
	}
	has, _ := r.names.has(entry{folder, name}, a.Ino)
	return !has
}

// has reports whether the kernel may have an inode at an entry, and whether this process has given it the inode at all.
func (n *names) has(e entry, ino dfs.Ino) (has, given bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	p, given := n.of[ino]
	return p == anywhere || p == n.placeOf(e), given
}

// inodeAt returns the inode with one name that the kernel has last got at an entry; 0: none.
func (n *names) inodeAt(e entry) dfs.Ino {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.at[n.placeOf(e)]
}

// mayHave reports whether this process may have given the kernel any inode at an entry.
func (n *names) mayHave(e entry) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.linked > 0 || n.at[n.placeOf(e)] != 0
}

// watch begins to note whether the kernel gets one of these entries.
func (n *names) watch(entries []entry) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.watched, n.touched = n.watched[:0], false
	for _, e := range entries {
		n.watched = append(n.watched, n.placeOf(e))
	}
}

// deny notes that the kernel is about to lose what it has at a watched entry. It refuses if the kernel has got one of them since watch.
func (n *names) deny(e entry) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if ino := n.at[n.placeOf(e)]; ino != 0 && !n.touched {
		n.putLocked(ino, nowhere)
	}
	return !n.touched
}
