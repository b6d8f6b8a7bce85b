package ahead

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"dfs"
	"dfs/client/fetch"
	"dfs/client/internal/lease"
	"dfs/client/internal/predict"
	"dfs/client/internal/queue"
	"dfs/internal/base/heuristic"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// near prefetches small files that were made one after the other.
type near struct {
	streams fetch.Streams[struct{}]
	thrift  fetch.Thrift // counts files
	reads   atomic.Int64 // so many more lookups bring extents along

	mu      sync.Mutex
	flights []*nearFlight
}

// ReadsSmall notes that a program reads a small file.
func (p *Follower) ReadsSmall() { p.near.reads.Store(nearReads) }

// WantsExtents counts a lookup or a listing, and reports whether its reply should bring extents.
func (p *Follower) WantsExtents() bool { return p.near.reads.Add(-1) >= 0 }

// Paid notes that a program has used prefetched extents.
func (p *Follower) Paid() { p.near.thrift.Earn(nearEarns, predict.NearMost*2) }

// nearFlight is a request about the inode numbers [from, to).
type nearFlight struct {
	from, to dfs.Ino
	done     chan struct{}
}

// PrefetchNear requests the extents of a small file together with its neighbours', if a program
// goes through them. It reports whether they may be cached now.
func (p *Follower) PrefetchNear(ctx context.Context, ino dfs.Ino) bool {
	w := dfs.Ino(p.near.streams.Advise(struct{}{}, int64(ino), predict.NearSpan, nearFirst, 4, predict.NearMost))
	if w == 0 || !heuristic.Near.On() || !p.Leases.Valid() {
		return false
	}
	crowded := p.crowded()
	// While the cache has room, a program may still come to all of them, in any order.
	if p.near.thrift.Earn(1, predict.NearMost*2); crowded && !p.near.thrift.Spend(int64(w)) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, predict.Patience)
	defer cancel()
	from, to := ino, ino+w
	if back := min(w/4, ino-1); !p.Leases.HasExtents(ino - 1) {
		from, to = ino-back, to-back
	}
	f, mine := p.near.begin(ino, from, to)
	if !mine {
		select {
		case <-f.done:
		case <-ctx.Done():
		}
		return true
	}
	defer p.near.end(f)
	if packed := p.askNear(ctx, from, to); !crowded {
		p.Fetcher.PrefetchPacked(packed)
	}
	return true
}

func (p *Follower) crowded() bool {
	return lease.With(p.Leases, p.Leases.Crowded)
}

// begin joins a request about ino that is under way. Else the caller makes one about [from, to),
// and end must follow.
func (n *near) begin(ino, from, to dfs.Ino) (f *nearFlight, mine bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, f := range n.flights {
		if f.from <= ino && ino < f.to {
			return f, false
		}
	}
	f = &nearFlight{from, to, make(chan struct{})}
	n.flights = append(n.flights, f)
	return f, true
}

func (n *near) end(f *nearFlight) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.flights = slices.DeleteFunc(n.flights, func(o *nearFlight) bool { return o == f })
	close(f.done)
}

// askNear caches attributes and extents of small files. It returns the extents of those that share records.
func (p *Follower) askNear(ctx context.Context, from, to dfs.Ino) (packed []dfs.FileExtent) {
	at, reply, err := queue.Query(ctx, p.Changes, lease.Subject{Ino: from, End: to}, metapb.MetaClient.Near, func(session uint64) *metapb.NearRequest {
		return &metapb.NearRequest{Session: session, From: uint64(from), To: uint64(to)}
	})
	if err != nil { // also if the masters are too old for the request
		return nil
	}
	for _, f := range reply.Files {
		attr := rpc.AttrFromProto(f.Attr)
		p.Leases.CacheAttr(at, &attr)
		p.Leases.CacheExtents(at, &attr, f.Extents)
		p.NoteAttr(attr)
		packed = appendPacked(packed, &attr, f.Extents)
	}
	p.Leases.NoteUnread(reply.Files)
	return packed
}

// appendPacked adds the extents of a file to a list, if it is small enough to share records.
func appendPacked(packed []dfs.FileExtent, attr *dfs.Attr, extents []*metapb.Extent) []dfs.FileExtent {
	if attr.Size <= PackedBytes {
		for _, e := range rpc.ExtentsFromProto(extents) {
			packed = append(packed, dfs.FileExtent{Ino: attr.Ino, Extent: e})
		}
	}
	return packed
}
