package client

import (
	"cmp"
	"container/list"
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// When all leases end, for a new leader or a rest, the client keeps what it had cached aside. When a program needs one
// of those inodes, the client regains the leases on many, and goes on with those that have not changed. So an election
// costs the leader nothing for what no program uses again.

// Inodes of a request that regains leases. Each request has twice as many as the last one.
const (
	regainFirst = 32
	regainMost  = 512
)

// former is what the client had cached under leases that have ended. It answers nothing from it. leases.mu guards it.
type former struct {
	offered atomic.Bool    // the leader understands metapb.Feature_FEATURE_REGAIN
	order   []*cachedInode // as programs have used them; nil: taken
	places  map[dfs.Ino]int
	batch   int
}

// keep adds cached inodes. Their leases must be valid: an expired one may have newer attributes than names.
func (f *former) keep(cached *list.List) {
	for e := cached.Front(); e != nil; e = e.Next() {
		if n := e.Value.(*cachedInode); n.cached && n.idle() {
			if i, has := f.places[n.ino]; has {
				f.order[i] = nil
			}
			f.order = append(f.order, n.stale(maps.Clone(n.names)))
		}
	}
	f.order = slices.DeleteFunc(f.order, func(x *cachedInode) bool { return x == nil })
	f.places, f.batch = make(map[dfs.Ino]int, len(f.order)), regainFirst
	for i, x := range f.order {
		f.places[x.ino] = i
	}
}

func (f *former) drop() { f.order, f.places = nil, nil }

// takeFormer removes an inode, and those that programs have used at about the same time.
func (l *leases) takeFormer(ino dfs.Ino) (taken map[dfs.Ino]*cachedInode) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := &l.former
	at, has := f.places[ino]
	if !has || !f.offered.Load() {
		return nil
	}
	taken = map[dfs.Ino]*cachedInode{}
	from := at
	for from > max(at-f.batch/2, 0) && f.order[from-1] != nil {
		from--
	}
	for i := from; i < min(from+f.batch, len(f.order)); i++ {
		if x := f.order[i]; x != nil {
			taken[x.ino], f.order[i] = x, nil
			delete(f.places, x.ino)
		}
	}
	if f.batch = min(2*f.batch, regainMost); len(f.places) == 0 {
		f.drop()
	}
	return taken
}

// regain requests the leases on a former inode and on those beside it. It reports whether the inode may be cached now.
func regain(ctx context.Context, fs *FS, ino dfs.Ino) bool {
	l := fs.leases
	if !useRegain.on() || !l.valid() && !fs.link.rest.asleep.Load() {
		return false
	}
	taken := l.takeFormer(ino)
	if taken == nil {
		return false
	}
	req := &metapb.NearRequest{}
	for ino, x := range taken {
		if x.writes() {
			req.Exclusive = append(req.Exclusive, uint64(ino))
		} else {
			req.Shared = append(req.Shared, uint64(ino))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, prefetchWait)
	defer cancel()
	req.Session = fs.link.id()
	at, reply, err := query(ctx, fs, anything, metapb.MetaClient.Near, func(uint64) *metapb.NearRequest { return req })
	if err != nil || req.Session != fs.link.id() {
		return false
	}
	for _, file := range reply.Files {
		attr := rpc.AttrFromProto(file.Attr)
		l.cacheAttr(at, &attr)
		fs.noteAttr(attr)
		if x := taken[attr.Ino]; x != nil && x.attr.Change == attr.Change && x.attr.Ctime == attr.Ctime {
			l.resume(x, at)
		}
	}
	return true
}

// resume caches the inode again. The reply to the request from at has shown its version.
func (l *leases) resume(x *cachedInode, at requestTime) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[x.ino]
	if !l.cacheable(x.ino, at) || !n.cached || n.queued > 0 || n.attr.Change != x.attr.Change {
		return
	}
	for name, ino := range x.names {
		l.setName(n, name, ino)
	}
	if n.target = cmp.Or(n.target, x.target); n.extentsOf == 0 {
		n.extents, n.extentsOf = x.extents, x.extentsOf
	}
	l.wakeEvictLocked()
}
