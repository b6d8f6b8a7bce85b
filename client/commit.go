package client

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"dfs"
	appender "dfs/client/append"
	"dfs/internal/reach"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// masters is the FS as the appender sees it.
type masters struct {
	*link
	fs *FS
}

// ChunkIDs returns the first grant of the session, then requests more.
func (k *link) ChunkIDs(ctx context.Context) (dfs.SessionID, uint64, uint64, error) {
	s := k.current.Load()
	if s == nil {
		return 0, 0, 0, errExpired
	}
	s.mu.Lock()
	r := s.chunks
	s.chunks = idRange{}
	s.mu.Unlock()
	if r.from < r.to {
		return s.id, r.from, r.to, nil
	}
	for {
		r, err := k.grant(ctx, s, &metapb.GrantIDs{Chunks: true})
		if err == nil {
			return s.id, r.from, r.to, nil
		}
		if !errors.Is(err, errExpired) {
			return 0, 0, 0, err
		}
		if s, err = k.renew(ctx, s); err != nil {
			return 0, 0, 0, err
		}
	}
}

// Report asks the leader to check a server.
func (k *link) Report(ctx context.Context, server dfs.NodeID, reason string) (bool, dfs.Epoch, error) {
	k.peers.Suspect(reach.Peer{Server: server})
	var reply *metapb.ReportServerReply
	err := k.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		reply, err = metapb.NewClusterClient(conn).ReportServer(ctx, &metapb.ReportServerRequest{Server: uint64(server), Reason: reason})
		return err
	})
	if err != nil {
		return false, 0, err
	}
	return reply.Up, dfs.Epoch(reply.Epoch), nil
}

// Refresh requests the map.
func (k *link) Refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return k.refresh(ctx)
}

// Commit sends a batch until it is answered; in parts, if it replaces very many extents.
func (m masters) Commit(ctx context.Context, b *appender.Batch) (appender.Result, error) {
	cuts := moveCuts(b)
	if len(cuts) == 0 {
		res, more, err := m.commit(ctx, b, m.fs.overwrites(b))
		if cuts = more; len(cuts) == 0 {
			return res, err
		}
	}
	sum := appender.Result{Attrs: map[dfs.Ino]*dfs.Attr{}}
	for parts := divide(b, cuts); len(parts) > 0; {
		part := parts[0]
		res, cuts, err := m.commit(ctx, part, len(parts) == 1 && m.fs.overwrites(part)) // the leader names a bounded number of cuts
		if len(cuts) > 0 {
			parts = divide(part, cuts)
			continue
		}
		if err != nil || res.Stale {
			return res, err
		}
		for i := range part.Files {
			ino := part.Files[i].Ino
			if sum.Attrs[ino] = res.Attrs[ino]; len(part.Files) == 1 {
				sum.Attrs[ino] = res.Attr
			}
		}
		parts = parts[1:]
	}
	if len(b.Files) == 1 {
		sum.Attr = sum.Attrs[b.Files[0].Ino]
	}
	return sum, nil
}

// commit sends one Commit. If it is divisible, the leader may refuse it with cuts: see divide.
func (m masters) commit(ctx context.Context, b *appender.Batch, divisible bool) (_ appender.Result, cuts []uint64, _ error) {
	fs := m.fs
	s := fs.link.current.Load()
	if s == nil || s.id != b.Session {
		return appender.Result{}, nil, appender.ErrExpired
	}
	inos := make([]dfs.Ino, len(b.Files))
	for i := range b.Files {
		inos[i] = b.Files[i].Ino
	}
	fs.noteCommitting(inos)
	mutation := &metapb.Mutation{Op: &metapb.Mutation_Commit{Commit: commitToProto(b)}}
	mutation.GetCommit().Divisible = divisible
	reply, err := fs.changes.commitHere(ctx, s, mutation, inos, b.Lazy)
	if reply == nil && err == nil {
		reply, _, err = fs.changes.mutateAlone(ctx, s, mutation, inos, anyLosses)
	}
	if errors.Is(err, errExpired) {
		if _, err := fs.link.renew(ctx, s); err != nil {
			return appender.Result{}, nil, err
		}
		return appender.Result{}, nil, appender.ErrExpired
	}
	if err != nil {
		return appender.Result{}, nil, err
	}
	r := reply.Replies[0]
	if err := rpc.Errno(r.Errno); err != nil {
		return appender.Result{}, nil, err
	}
	res := appender.Result{Stale: r.StaleMap, Attrs: map[dfs.Ino]*dfs.Attr{}}
	if r.Attr != nil {
		a := rpc.AttrFromProto(r.Attr)
		res.Attr = &a
	}
	for _, g := range reply.Leases {
		if g.Attr != nil {
			a := rpc.AttrFromProto(g.Attr)
			res.Attrs[a.Ino] = &a
		}
	}
	return res, r.Cuts, nil
}

// commitHere queues a commit of files with exclusive leases, behind the changes that made the
// files. It returns nil, nil if the client lacks such a lease.
func (q *changeQueue) commitHere(ctx context.Context, s *session, m *metapb.Mutation, inos []dfs.Ino, lazy bool) (*metapb.MutateReply, error) {
	type answer struct {
		reply *metapb.MutateReply
		err   error
	}
	answers := make(chan answer, 1)
	l := q.leases
	l.mu.Lock()
	ok := l.valid()
	for _, ino := range inos {
		// A recalled lease stays exclusive until the recall has flushed the queue.
		n := l.entry(ino)
		ok = ok && n != nil && n.writes() && n.busy == 0
	}
	if ok {
		c := &change{session: s, mutation: m, inos: inos, commit: true, urgent: !lazy, lazy: lazy, bytes: 256 * len(inos), answered: func(r *metapb.MutateReply, err error) {
			answers <- answer{r, err}
		}}
		q.add(c)
	}
	l.mu.Unlock()
	if !ok {
		return nil, nil
	}
	select {
	case a := <-answers:
		return a.reply, a.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func commitToProto(b *appender.Batch) *metapb.Commit {
	c := &metapb.Commit{Files: make([]*metapb.FileCommit, len(b.Files)), Chunks: make([]*metapb.ChunkCommit, len(b.Chunks))}
	for i := range b.Files {
		f := &b.Files[i]
		c.Files[i] = &metapb.FileCommit{
			Ino: uint64(f.Ino), Extents: rpc.ExtentsToProto(f.Extents), SizeMin: f.SizeMin,
			KillSuid: f.KillSuid, Seq: f.Seq, Move: f.Move, Was: rpc.ExtentsToProto(f.Was),
		}
		if f.Mtime != (dfs.Time{}) {
			c.Files[i].Mtime = rpc.TimeToProto(f.Mtime)
		}
		if f.Ctime != (dfs.Time{}) {
			c.Files[i].Ctime = rpc.TimeToProto(f.Ctime)
		}
	}
	for i := range b.Chunks {
		ch := &b.Chunks[i]
		p := &metapb.ChunkCommit{Chunk: uint64(ch.Chunk), Committed: ch.Committed, Sealed: ch.Sealed, Servers: make([]uint64, len(ch.Servers))}
		for k, id := range ch.Servers {
			p.Servers[k] = uint64(id)
		}
		c.Chunks[i] = p
	}
	return c
}

var _ appender.Masters = masters{}
