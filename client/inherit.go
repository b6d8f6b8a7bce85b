package client

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client/internal/kernel"
	"dfs/client/internal/lease"
	"dfs/client/journal"
	"dfs/internal/throttle"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// The next process of a mount inherits the leases on the files that the last one was writing. So no other client sees such a file
// without the bytes in the journal, or between two parts of one write.

// inheritMax bounds the files of one takeover, so that the reply fits in a message. The client acquires the leases on the rest.
const inheritMax = 16 << 10

// inherited is a lease from an earlier process. It is pinned if it is exclusive.
type inherited struct {
	*lease.Entry
	pinned   bool
	unbroken bool // the journal's session had it, so no other client can have changed the bytes
	attr     dfs.Attr
}

// inherit ends an earlier session of the mount, and takes over its leases for the estate, if there is one. names is that of TakeOver.
func inherit(ctx context.Context, fs *FS, req *metapb.CloseSessionRequest, names map[dfs.Ino][]string) (reply *metapb.CloseSessionReply, err error) {
	e, l := fs.estate.Load(), fs.leases
	if e != nil {
		var clean []uint64 // they come last, because they have no bytes to lose
		for ino, f := range e.files {
			if f.lease == nil && len(f.written)+len(f.stored) > 0 {
				req.Files = append(req.Files, uint64(ino))
			} else if f.lease == nil && f.writer != 0 {
				clean = append(clean, uint64(ino))
			}
		}
		req.Reclaim = e.reclaim(req, names)
		req.Files = append(req.Files, clean...)[:min(len(req.Files)+len(clean), inheritMax)]
		done := make(chan struct{})
		e.inheriting.Store(&done)
		defer close(done)
	}
	at := l.RequestTime()
	err = fs.link.Masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		reply, err = metapb.NewMetaClient(conn).CloseSession(ctx, req)
		if throttle.IsRefusal(err) { // the leader cannot replay the last fsyncs, but the journal may show that none is left
			req.Clean = req.Reclaim != nil && req.Session == uint64(e.session) && len(req.Reclaim.Keep)+len(req.Reclaim.Striped) == 0
		}
		return err
	})
	l.Mu.Lock()
	defer l.Mu.Unlock()
	for _, g := range reply.GetLeases() {
		attr := g.Attr
		if g.Stripes != nil { // such a lease covers no attributes, and no new write: a new leader does not know its stripes
			g.Attr, g.Stripes = nil, &metapb.Stripes{}
		}
		if n := l.CacheLeaseLocked(at, g); n != nil && attr != nil && e != nil {
			if n.Writes() {
				n.Pins++
			}
			e.file(n.Ino).lease = &inherited{n, n.Writes(), n.Writes() && req.Session == uint64(e.session), rpc.AttrFromProto(attr)}
		}
	}
	return reply, err
}

// reclaim lists the leases of an earlier session for a new leader, which does not know them. Such a leader then stops waiting
// for the session. So the result is nil while the kernel may use names that the list would not cover.
func (e *Estate) reclaim(req *metapb.CloseSessionRequest, names map[dfs.Ino][]string) *metapb.Reclaim {
	j := e.fs.life.Journal.Load()
	if !e.whole || len(req.Files) > inheritMax {
		return nil
	}
	r := &metapb.Reclaim{LeaseTerm: j.Get(journal.LeaseTerm)}
	if names != nil && len(names) <= kernel.NamedMax {
		for folder := range names {
			r.Named = append(r.Named, uint64(folder))
		}
	} else if e.fs.cfg.Clock() <= int64(j.Get(journal.ValidUntil))+int64(kernel.NameSlack) {
		return nil
	}
	for _, ino := range req.Files {
		// Bytes leave the journal before their lease is returned, so they prove that its session has the lease.
		switch f := e.files[dfs.Ino(ino)]; {
		case len(f.written) == 0 || req.Session != uint64(e.session):
		case f.flags&journal.FileStriped != 0:
			r.Striped = append(r.Striped, ino)
		default:
			r.Keep = append(r.Keep, ino)
		}
	}
	return r
}

// awaitLeases makes a recall wait for the reply that brings inherited leases. The estate may be nil.
func (e *Estate) awaitLeases() {
	if e != nil && e.inheriting.Load() != nil {
		<-*e.inheriting.Load()
	}
}

// unpin lets other clients have an inherited lease, as soon as no write is under way that the last process has begun.
func (e *Estate) unpin(f *leftFile) {
	if f.lease == nil || !f.lease.pinned {
		return
	}
	var more *lease.MoreParts
	if f.writer != 0 && e.heir.Writing != nil {
		more = &lease.MoreParts{More: e.heir.Writing(f.writer), Until: time.Now().Add(writePartMax)}
	}
	e.fs.leases.Unpin(f.lease.Entry, more)
}
