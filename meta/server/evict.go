package server

import (
	"context"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/proto/adminpb"
)

// Evict ends the session of a client. The client loses its locks and what it has not synced, and may open another session.
func (a audited) Evict(ctx context.Context, req *adminpb.EvictRequest) (*adminpb.EvictReply, error) {
	l := a.leading.Load()
	if l == nil {
		return nil, a.notReady()
	}
	id := dfs.SessionID(req.Session)
	var session meta.Session
	exists := false
	if err := a.read(ctx, func(v meta.View) (err error) { session, exists, err = v.Session(id); return err }); err != nil {
		return nil, err
	}
	if !exists { // an earlier try may have ended it
		return &adminpb.EvictReply{}, nil
	}
	// The client answers from its caches until its leases end. Nobody else may change those files before.
	defer l.leases.Ending(id)()
	if !wait.For(ctx, l.leases.Longest()) {
		return nil, a.failure(ctx.Err())
	}
	err := l.closeSession(ctx, id)
	a.audit(ctx, err, "session %v of %s:%s: evict", id, session.Host, session.Mountpoint)
	return &adminpb.EvictReply{}, a.failure(err)
}
