package client

import (
	"context"
	"errors"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/internal/data"
	"dfs/client/internal/queue"
	"dfs/client/internal/session"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// masters is the FS as the appender sees it.
type masters struct {
	*session.Link
	fs *FS
}

// Commit sends a batch until it is answered; in parts, if it replaces very many extents.
func (m masters) Commit(ctx context.Context, b *appender.Batch) (appender.Result, error) {
	cuts := data.MoveCuts(b)
	if len(cuts) == 0 {
		res, more, err := m.commit(ctx, b, m.fs.overwrites(b))
		if cuts = more; len(cuts) == 0 {
			return res, err
		}
	}
	sum := appender.Result{Attrs: map[dfs.Ino]*dfs.Attr{}}
	for parts := data.Divide(b, cuts); len(parts) > 0; {
		part := parts[0]
		res, cuts, err := m.commit(ctx, part, len(parts) == 1 && m.fs.overwrites(part)) // the leader names a bounded number of cuts
		if len(cuts) > 0 {
			parts = data.Divide(part, cuts)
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
	s := fs.link.Current.Load()
	if s == nil || s.ID != b.Session {
		return appender.Result{}, nil, appender.ErrExpired
	}
	inos := make([]dfs.Ino, len(b.Files))
	for i := range b.Files {
		inos[i] = b.Files[i].Ino
	}
	fs.noteCommitting(inos)
	mutation := &metapb.Mutation{Op: &metapb.Mutation_Commit{Commit: data.CommitToProto(b)}}
	mutation.GetCommit().Divisible = divisible
	reply, err := fs.changes.CommitHere(ctx, s, mutation, inos, b.Lazy)
	if reply == nil && err == nil {
		reply, _, err = fs.changes.MutateAlone(ctx, s, mutation, inos, queue.AnyLosses)
	}
	if errors.Is(err, session.ErrExpired) {
		if _, err := fs.link.Renew(ctx, s); err != nil {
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

var _ appender.Masters = masters{}
