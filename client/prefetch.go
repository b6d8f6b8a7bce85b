package client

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
	"dfs/client/internal/session"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of requests that prefetch.
const (
	listInline  = 64       // entries that are listed in place of a lookup; larger folders are listed in the background, unless their names are being changed
	nearFirst   = 64       // inode numbers of the first request; later ones have four times as many
	nearReads   = 8        // lookups after the read of a small file that bring extents along
	nearEarns   = 3        // files that may be prefetched into a full cache for each one that was used
	packedBytes = 64 << 10 // a record may hold many files up to this size
)

// follower follows the advisor.
type follower struct {
	link     *session.Link
	leases   *lease.Table
	changes  *queue.Queue
	fetcher  *fetch.Fetcher
	old      *snapshotCache
	advice   *predict.Advisor // under the lock of the leases
	noteAttr func(dfs.Attr)   // tells an open file what the leader has sent

	near near
}

// countLookup tells the advisor of a lookup that the leader has answered.
func (p *follower) countLookup(parent dfs.Ino, cookie uint64) {
	l := p.leases
	l.Mu.Lock()
	defer l.Mu.Unlock()
	var f predict.LeasedFolder
	if n := l.Entry(parent); n != nil {
		f = predict.LeasedFolder{Leased: true, Entries: n.Attr.Size, Crowded: l.Crowded()}
	}
	p.advice.LookedUp(parent, f, cookie)
}

// beginList reports whether listing a folder pays, when the client is about to look a name up
// there. inline says that the list replaces the lookup. EndList must follow.
func (p *follower) beginList(parent dfs.Ino) (inline, inTurn, pays bool) {
	l := p.leases
	if !l.Valid() {
		return false, false, false
	}
	l.Mu.Lock()
	defer l.Mu.Unlock()
	n := l.Entry(parent)
	if n == nil || n.Recalled() {
		return false, false, false
	}
	f := predict.LeasedFolder{Leased: true, Crowded: l.Crowded()}
	if n.Cached {
		f.Entries = n.Attr.Size
	}
	if !p.advice.BeginList(parent, f) {
		return false, false, false
	}
	// A program that removes the files it goes through would change the folder during a list in the
	// background, and nothing of that could be cached.
	inTurn = p.turnLeft(parent, true) > 0
	return f.Entries <= listInline || n.Queued > 0 || inTurn, inTurn, true
}

func (p *follower) endList(parent dfs.Ino, cookie uint64, more bool) {
	p.leases.Mu.Lock()
	defer p.leases.Mu.Unlock()
	p.advice.EndList(parent, cookie, more)
}

// prefetchNames lists a folder if a program goes through its names. It reports whether the name may
// be cached now.
func (p *follower) prefetchNames(ctx context.Context, cred dfs.Cred, parent dfs.Ino) bool {
	inline, inTurn, pays := p.beginList(parent)
	if !pays {
		return p.prefetchNext(ctx, cred, parent)
	}
	list := func(ctx context.Context) {
		defer p.endList(parent, 0, false)
		for cookie, more := uint64(0), true; more && ctx.Err() == nil; {
			// In a turn another client waits for the folder, and the leader would grant no speculative lease.
			cookie, more = p.prefetchPage(ctx, &metapb.ReadDirRequest{Ino: uint64(parent), Cookie: cookie, Plus: !inTurn, Hint: !inTurn}, cred)
		}
	}
	if inline {
		ctx, cancel := context.WithTimeout(ctx, predict.Patience)
		defer cancel()
		defer p.holdTurn(parent)()
		list(ctx) // a lookup follows if the list does not have the name
		return true
	}
	if !p.fetcher.Aside(list) {
		p.endList(parent, 0, false)
	}
	return false
}

// prefetchPage caches as many entries of a folder as one reply has, as far as leases cover them. more says that there are
// others behind next.
func (p *follower) prefetchPage(ctx context.Context, req *metapb.ReadDirRequest, cred dfs.Cred) (next uint64, more bool) {
	req.Limit, req.Cred = listMax, rpc.CredToProto(cred)
	_, reply, err := p.askPage(ctx, req)
	if err != nil || len(reply.Entries) == 0 {
		return 0, false
	}
	next = reply.Entries[len(reply.Entries)-1].Cookie
	return next, next > req.Cookie && !reply.End && (!req.Hint || reply.Attr != nil && reply.Attr.Size <= predict.ListMost)
}

// prefetchNext requests the next entries of a large folder, if a program looks names up in the order of its listing.
// It reports whether the name may be cached now.
func (p *follower) prefetchNext(ctx context.Context, cred dfs.Cred, parent dfs.Ino) bool {
	l := p.leases
	l.Mu.Lock()
	cookie, follows := uint64(0), false
	if n := l.Entry(parent); n != nil && !n.Recalled() {
		cookie, follows = p.advice.BeginPage(parent)
	}
	l.Mu.Unlock()
	if !follows {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, predict.Patience)
	defer cancel()
	cookie, more := p.prefetchPage(ctx, &metapb.ReadDirRequest{Ino: uint64(parent), Cookie: cookie, Plus: true}, cred)
	p.endList(parent, cookie, more)
	return true
}

// near prefetches small files that were made one after the other.
type near struct {
	streams fetch.Streams[struct{}]
	thrift  fetch.Thrift // counts files
	reads   atomic.Int64 // so many more lookups bring extents along

	mu      sync.Mutex
	flights []*nearFlight
}

// readsSmall notes that a program reads a small file.
func (p *follower) readsSmall() { p.near.reads.Store(nearReads) }

// wantsExtents counts a lookup, and reports whether its reply should bring the file's extents.
func (p *follower) wantsExtents() bool { return p.near.reads.Add(-1) >= 0 }

// paid notes that a program has used prefetched extents.
func (p *follower) paid() { p.near.thrift.Earn(nearEarns, predict.NearMost*2) }

// nearFlight is a request about the inode numbers [from, to).
type nearFlight struct {
	from, to dfs.Ino
	done     chan struct{}
}

// prefetchNear requests the extents of a small file together with its neighbours', if a program
// goes through them. It reports whether they may be cached now.
func (p *follower) prefetchNear(ctx context.Context, ino dfs.Ino) bool {
	w := dfs.Ino(p.near.streams.Advise(struct{}{}, int64(ino), predict.NearSpan, nearFirst, 4, predict.NearMost))
	if w == 0 || !predict.Near.On() || !p.leases.Valid() {
		return false
	}
	p.leases.Mu.Lock()
	crowded := p.leases.Crowded()
	p.leases.Mu.Unlock()
	// While the cache has room, a program may still come to all of them, in any order.
	if p.near.thrift.Earn(1, predict.NearMost*2); crowded && !p.near.thrift.Spend(int64(w)) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, predict.Patience)
	defer cancel()
	from, to := ino, ino+w
	if back := min(w/4, ino-1); !p.leases.HasExtents(ino - 1) {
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
		p.fetcher.PrefetchPacked(packed)
	}
	return true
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
func (p *follower) askNear(ctx context.Context, from, to dfs.Ino) (packed []dfs.FileExtent) {
	at, reply, err := queue.Query(ctx, p.changes, lease.Anything, metapb.MetaClient.Near, func(session uint64) *metapb.NearRequest {
		return &metapb.NearRequest{Session: session, From: uint64(from), To: uint64(to)}
	})
	if err != nil { // also if the masters are too old for the request
		return nil
	}
	for _, f := range reply.Files {
		attr := rpc.AttrFromProto(f.Attr)
		p.leases.CacheAttr(at, &attr)
		p.leases.CacheExtents(at, &attr, f.Extents)
		p.noteAttr(attr)
		if attr.Size <= packedBytes {
			for _, e := range rpc.ExtentsFromProto(f.Extents) {
				packed = append(packed, dfs.FileExtent{Ino: attr.Ino, Extent: e})
			}
		}
	}
	l := p.leases
	l.Mu.Lock()
	defer l.Mu.Unlock()
	for _, f := range reply.Files {
		if n := l.Entry(dfs.Ino(f.Attr.GetIno())); n != nil {
			n.Unread = true
		}
	}
	return packed
}
