package client

import (
	"context"
	"time"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// How many extents the client requests.
const (
	extentsOpen = 64   // with Open
	extentsFew  = 64   // for a read that jumps
	extentsMost = 4096 // for reads that go on
	extentsGrow = 4    // a request that continues the last one asks for so many times as much
)

// The leader rewrites scattered bytes without a recall. So a read of scatteredParts parts requests extents again that
// it has cached for scatteredAge.
const (
	scatteredParts = 8
	scatteredAge   = 15 * time.Second
)

// extentStream notices that requests for the extents of a file follow each other. inode.mu guards it.
type extentStream struct {
	end   int64 // of the last reply
	limit int   // of the last request
}

// advise returns how many extents to request from off on.
func (s *extentStream) advise(off int64) int {
	if off == s.end && off > 0 {
		s.limit = min(max(s.limit, extentsFew)*extentsGrow, extentsMost)
	} else {
		s.limit = extentsFew
	}
	return s.limit
}

// requested is the extents that one call has requested. The call keeps them, because the cache may not. The zero value
// has none.
type requested struct {
	extentList
	change   uint64 // the Attr.Change that they are of
	restarts int    // how often the file has changed during the call
}

// of drops the extents unless they are of a version of the file.
func (r *requested) of(change uint64) {
	if r.change != change && len(r.loaded) > 0 {
		r.extentList = extentList{}
		r.restarts++
	}
	r.change = change
}

// walkLocked is extentList.walk over the requested extents and the cached ones.
//
// +checklocks:in.mu
func (in *inode) walkLocked(own *requested, from, to int64, fn func(dfs.Extent) bool) int64 {
	own.of(in.attr.Change)
	for from < to {
		next := own.walk(from, to, fn)
		if next == from {
			next = in.extents.walk(from, to, fn)
		}
		if next == from {
			break
		}
		from = next
	}
	return from
}

// load requests extents from off on. It caches them, and adds them to own.
func (in *inode) load(ctx context.Context, off int64, own *requested) error {
	small := in.small()
	if small {
		in.fs.near.reads.Store(nearReads)
	}
	if in.useSnapshotExtents(own) || in.useCachedExtents(off, own) || small && !in.ino.IsHidden() && in.fs.prefetchNear(ctx, in.ino) && in.useCachedExtents(off, own) {
		return nil
	}
	in.mu.Lock()
	limit, end := in.stream.advise(off), in.extents.next(off)
	in.mu.Unlock()
	lease := snapshotLease(in.fs, in.ino)
	at, reply, err := query(ctx, in.fs, subject{ino: in.ino}, metapb.MetaClient.Extents, func(session uint64) *metapb.ExtentsRequest {
		return &metapb.ExtentsRequest{Ino: uint64(in.ino), Off: uint64(off), End: uint64(end), Limit: uint32(limit), Session: session}
	})
	if err != nil {
		return err
	}
	attr := rpc.AttrFromProto(reply.Attr)
	if off == 0 && !reply.More {
		in.fs.leases.cacheExtents(at, &attr, reply.Extents)
		in.fs.old.put(in.fs, lease, nameIn{}, attr, reply.Extents)
	}
	list := rpc.ExtentsFromProto(reply.Extents)
	in.mu.Lock()
	defer in.mu.Unlock()
	own.of(attr.Change)
	own.load(off, listedEnd(list, reply.More), list)
	in.loadLocked(at, attr, off, list, reply.More)
	return nil
}

// listedEnd returns up to where a reply has all extents.
func listedEnd(list []dfs.Extent, more bool) int64 {
	if more && len(list) > 0 {
		return int64(list[len(list)-1].End())
	}
	return forever
}

// loadLocked caches extents that the leader has listed from off on, as of attr. at is the request
// time.
//
// +checklocks:in.mu
func (in *inode) loadLocked(at requestTime, attr dfs.Attr, off int64, list []dfs.Extent, more bool) {
	in.cacheAttr(&attr)
	in.stream.end = listedEnd(list, more)
	if in.attr.Change == attr.Change && !in.fs.leases.stale(in.ino, at) {
		in.extents.load(off, in.stream.end, list)
		in.extentsTime = at
	}
}

// keepExtentsLocked leaves the extents of a closed file with its lease, for the next open. Those of a small file
// without holes are not worth their memory.
//
// +checklocks:in.mu
func (in *inode) keepExtentsLocked() {
	defer in.extents.reset()
	if in.attr.Size <= nearBytes && in.attr.Alloc == in.attr.Size {
		return
	}
	l := in.fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(in.ino)
	if n == nil || n.recalled() || !n.cached || n.queued > 0 || n.attr.Change != in.attr.Change {
		return
	}
	if n.closed == nil || n.closedOf != n.attr.Change {
		n.closed.reset()
		n.closed, n.closedOf = in.fs.extents.newFile(), n.attr.Change
	}
	n.closed.take(in.extents)
}

// useCachedExtents takes over extents that leases has, and reports whether it had some. It holds in.mu for that, so
// that a recall finds them in the inode, and drops them.
func (in *inode) useCachedExtents(off int64, own *requested) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	l := in.fs.leases
	if !in.cached || !l.valid() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(in.ino)
	if n == nil || n.recalled() || !n.cached || !n.usable() || n.attr.Change != in.attr.Change {
		return false
	}
	closed := n.closed
	n.closed = nil
	defer closed.reset()
	switch {
	case n.extentsOf != 0 && n.extentsOf == n.attr.Change:
		if n.unread {
			n.unread = false
			in.fs.near.thrift.Earn(nearEarns, nearMost*2)
		}
		in.extents.load(0, forever, n.extents)
		own.of(n.extentsOf)
		own.load(0, forever, n.extents)
	case closed != nil && n.closedOf == n.attr.Change:
		in.extents.take(closed)
	default:
		return false
	}
	in.extentsTime = l.requestTimeLocked()
	return in.walkLocked(own, off, off+1, func(dfs.Extent) bool { return true }) > off
}
