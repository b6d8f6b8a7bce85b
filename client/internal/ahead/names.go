package ahead

import (
	"context"
	"slices"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/predict"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// CountLookup tells the advisor of a lookup that the leader has answered.
func (p *Follower) CountLookup(parent dfs.Ino, cookie uint64) {
	l := p.Leases
	l.With(func() {
		var f predict.LeasedFolder
		if n := l.Entry(parent); n != nil {
			f = predict.LeasedFolder{Leased: true, Entries: n.Attr.Size, Room: l.Room(), Crowded: l.Crowded()}
		}
		p.Advice.LookedUp(parent, f, cookie)
	})
}

// beginList reports whether listing a folder pays, when the client is about to look a name up
// there. inline says that the list replaces the lookup. EndList must follow.
func (p *Follower) beginList(parent dfs.Ino) (inline, inTurn, pays bool) {
	l := p.Leases
	if !l.Valid() {
		return false, false, false
	}
	l.With(func() {
		n := l.Entry(parent)
		if n == nil || n.Recalled() {
			return
		}
		f := predict.LeasedFolder{Leased: true, Room: l.Room(), Crowded: l.Crowded()}
		if n.Cached {
			f.Entries = n.Attr.Size
		}
		if pays = p.Advice.BeginList(parent, f); !pays {
			return
		}
		// A program that removes the files it goes through would change the folder during a list in the
		// background, and nothing of that could be cached.
		inTurn = p.TurnLeft(parent, true) > 0
		inline = f.Entries <= listInline || n.Queued > 0 || inTurn
	})
	return inline, inTurn, pays
}

func (p *Follower) endList(parent dfs.Ino, cookie uint64, more bool) {
	p.Leases.With(func() { p.Advice.EndList(parent, cookie, more) })
}

// PrefetchNames lists a folder if a program goes through its names. It reports whether the name may
// be cached now.
func (p *Follower) PrefetchNames(ctx context.Context, cred dfs.Cred, parent dfs.Ino) bool {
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
		defer p.HoldTurn(parent)()
		list(ctx) // a lookup follows if the list does not have the name
		return true
	}
	if !p.Fetcher.Aside(list) {
		p.endList(parent, 0, false)
	}
	return false
}

// prefetchPage caches as many entries of a folder as one reply has, as far as leases cover them. more says that there are
// others behind next.
func (p *Follower) prefetchPage(ctx context.Context, req *metapb.ReadDirRequest, cred dfs.Cred) (next uint64, more bool) {
	req.Limit, req.Cred = ListMax, rpc.CredToProto(cred)
	_, reply, err := p.AskPage(ctx, req)
	if err != nil || len(reply.Entries) == 0 {
		return 0, false
	}
	next = reply.Entries[len(reply.Entries)-1].Cookie
	return next, next > req.Cookie && !reply.End && (!req.Hint || reply.Attr != nil && reply.Attr.Size <= max(predict.ListMost, lease.With(p.Leases, p.Leases.Room)))
}

// prefetchNext requests the next entries of a large folder, if a program looks names up in the order of its listing.
// It reports whether the name may be cached now.
func (p *Follower) prefetchNext(ctx context.Context, cred dfs.Cred, parent dfs.Ino) bool {
	l := p.Leases
	cookie, follows := uint64(0), false
	l.With(func() {
		if n := l.Entry(parent); n != nil && !n.Recalled() {
			cookie, follows = p.Advice.BeginPage(parent)
		}
	})
	if !follows {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, predict.Patience)
	defer cancel()
	cookie, more := p.prefetchPage(ctx, &metapb.ReadDirRequest{Ino: uint64(parent), Cookie: cookie, Plus: true, PlusOptional: true}, cred)
	p.endList(parent, cookie, more)
	return true
}

// AskPage sends a request for entries, and caches their names and attributes as far as leases cover them.
func (p *Follower) AskPage(ctx context.Context, req *metapb.ReadDirRequest) (lease.RequestTime, *metapb.ReadDirReply, error) {
	// rm -r lists each folder while the removals in the last one are queued. Those need not go first.
	folder := dfs.Ino(req.Ino)
	about, under := lease.Subject{Ino: folder, All: folder.IsHidden()}, p.Old.BeginList(ctx, req)
	// PrefetchNear serves a walk only while the cache has room for the neighbours by number. It does not serve a program that
	// opens files in a random order, and each name that a hint has cached would then cost a request for its extents.
	crowded := p.crowded()
	req.Extents = req.Extents || req.Plus && !folder.IsHidden() && (req.Hint || crowded) && p.WantsExtents()
	at, reply, err := p.Old.List(ctx, under, about, req)
	if err == nil && lease.LacksChanges(p.Leases, reply.Entries) {
		at, reply, err = p.Old.List(ctx, under, lease.Anything, req)
	}
	if err != nil {
		return at, nil, err
	}
	var packed []dfs.FileExtent
	for _, e := range reply.Entries {
		p.Leases.CacheName(at, folder, string(e.Name), dfs.Ino(e.Ino))
		if e.Attr != nil {
			attr := rpc.AttrFromProto(e.Attr)
			p.Leases.CacheAttr(at, &attr)
			if len(e.Extents) > 0 {
				p.Leases.CacheExtents(at, &attr, e.Extents)
				packed = appendPacked(packed, &attr, e.Extents)
			}
			p.NoteAttr(attr)
			p.Old.Put(under, lease.NameIn{Parent: folder, Name: string(e.Name)}, attr, e.Extents)
		}
	}
	if !crowded && !folder.IsHidden() {
		// A large record also has files of other folders, which would cut it into many requests. It comes when it is read.
		p.Fetcher.PrefetchPacked(slices.DeleteFunc(packed, func(e dfs.FileExtent) bool { return e.RecordLen > PackedBytes }))
	}
	return at, reply, nil
}
