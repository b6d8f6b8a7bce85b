package lease

import (
	"iter"
	"maps"
	"slices"
	"sync/atomic"

	"dfs"
)

// When all leases end, for a new leader or a rest, the client keeps what it had cached aside. When a program needs one
// of those inodes, the client regains the leases on many, and goes on with those that have not changed. So an election
// costs the leader nothing for what no program uses again.

// Inodes of a request that regains leases. Each request has twice as many as the last one.
const (
	revalidateFirst = 32
	revalidateMost  = 512
)

// former is what the client had cached under leases that have ended. It answers nothing from it. Table.mu guards it.
type former struct {
	offered atomic.Bool // the leader understands metapb.Feature_FEATURE_REGAIN
	order   []*Entry    // as programs have used them; nil: taken
	places  map[dfs.Ino]int
	batch   int
}

// formerMax bounds the inodes that the client copies aside. The next leader waits for that.
const formerMax = 256 << 10

// keep adds the last of count cached inodes. Their leases must be valid: an expired one may have newer attributes than names.
func (f *former) keep(cached iter.Seq[*Entry], count int) {
	for n := range cached {
		if count--; count < formerMax && n.Cached && n.Idle() {
			if i, has := f.places[n.Ino]; has {
				f.order[i] = nil
			}
			f.order = append(f.order, n.stale(maps.Clone(n.Names)))
		}
	}
	f.order = slices.DeleteFunc(f.order, func(x *Entry) bool { return x == nil })
	f.places, f.batch = make(map[dfs.Ino]int, len(f.order)), revalidateFirst
	for i, x := range f.order {
		f.places[x.Ino] = i
	}
}

func (f *former) drop() { f.order, f.places = nil, nil }

// TakeFormer removes an inode, and those that programs have used at about the same time.
func (l *Table) TakeFormer(ino dfs.Ino) (taken map[dfs.Ino]*Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := &l.former
	at, has := f.places[ino]
	if !has || !f.offered.Load() {
		return nil
	}
	taken = map[dfs.Ino]*Entry{}
	from := at
	for from > max(at-f.batch/2, 0) && f.order[from-1] != nil {
		from--
	}
	for i := from; i < min(from+f.batch, len(f.order)); i++ {
		if x := f.order[i]; x != nil {
			taken[x.Ino], f.order[i] = x, nil
			delete(f.places, x.Ino)
		}
	}
	if f.batch = min(2*f.batch, revalidateMost); len(f.places) == 0 {
		f.drop()
	}
	return taken
}

// Resume caches the inode again. The reply to the request from at has shown its version.
func (l *Table) Resume(x *Entry, at RequestTime) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[x.Ino]
	if !l.cacheable(x.Ino, at) || !n.Cached || n.Queued > 0 || n.Attr.Change != x.Attr.Change {
		return
	}
	for name, ino := range x.Names {
		l.SetName(n, name, ino)
	}
	if n.setTarget(x.extras().target); x.Extents.IsWhole(n.Attr.Change) && !n.Extents.IsWhole(n.Attr.Change) {
		n.Extents.Release()
		n.Extents = x.Extents
	}
	l.WakeEvictLocked()
}
