package client

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/fetch"
	"dfs/client/internal/data"
	"dfs/internal/base/heuristic"
	"dfs/object"
	"dfs/proto/metapb"
)

// Gateway is the session of a client as package objects uses it: without leases on files, and so without their cache.
type Gateway struct{ fs *FS }

// Gateway returns the Gateway of a client.
func (fs *FS) Gateway() Gateway { return Gateway{fs} }

// Bound limits an operation to Config.OpTimeout.
func (g Gateway) Bound(ctx context.Context) (context.Context, context.CancelFunc) {
	return g.fs.life.Bound(ctx)
}

// Fetcher returns what reads extents.
func (g Gateway) Fetcher() *fetch.Fetcher { return g.fs.fetcher }

// RolledBack reports whether the masters have gone back to old folders. Only a new client can use them.
func (g Gateway) RolledBack() bool { return g.fs.link.IsOfOtherHistory() }

// Session returns the present session.
func (g Gateway) Session() dfs.SessionID { return g.fs.link.Current.Load().ID }

// AwaitRoom waits a moment while the leader frees space. It reports false if the chunk servers stay full.
func (g Gateway) AwaitRoom(ctx context.Context) bool { return g.fs.link.AwaitRoom(ctx) }

// Committer takes the place of appender.Masters.Commit. chunks is the part of the batch that is about chunks.
type Committer func(ctx context.Context, batch *appender.Batch, chunks *metapb.Commit) (appender.Result, error)

type committing struct {
	masters
	by Committer
}

func (c committing) Commit(ctx context.Context, b *appender.Batch) (appender.Result, error) {
	return c.by(ctx, b, data.CommitToProto(&appender.Batch{Chunks: b.Chunks}))
}

// StartAppender starts a second appender, which follows the sessions and maps of the client. Call it once, right after Dial.
func (g Gateway) StartAppender(commit Committer) *appender.Appender {
	fs := g.fs
	a := appender.New(appender.Config{Masters: committing{masters{fs.link, fs}, commit}, Skipped: fs.link.ReportSkipped, Pool: fs.link.Pool, Logger: fs.cfg.Logger, Host: fs.cfg.Host, Crowded: heuristic.Crowded.On()})
	fs.appenders.Store(&[]*appender.Appender{fs.app, a})
	a.Reset(g.Session())
	if m := fs.link.Cluster.Load(); m != nil {
		a.SetMap(m)
	}
	return a
}

// Call sends a request to the leader until it is answered.
func (g Gateway) Call(ctx context.Context, fn func(ctx context.Context, c metapb.ObjectsClient, session uint64) error) error {
	g.fs.link.Asked.Add(1)
	return g.fs.link.CallLeader(ctx, &g.fs.link.ReadThrottle, func(ctx context.Context, conn *grpc.ClientConn) (*metapb.MutateReply, error) {
		return nil, fn(ctx, metapb.NewObjectsClient(conn), uint64(g.Session()))
	})
}

// CallWebhooks is Call for the leader's service for webhooks.
func (g Gateway) CallWebhooks(ctx context.Context, fn func(ctx context.Context, c metapb.WebhooksClient) error) error {
	return g.fs.link.CallLeader(ctx, &g.fs.link.ReadThrottle, func(ctx context.Context, conn *grpc.ClientConn) (*metapb.MutateReply, error) {
		return nil, fn(ctx, metapb.NewWebhooksClient(conn))
	})
}

// NewIno takes an unused inode number of a session.
func (g Gateway) NewIno(ctx context.Context, id dfs.SessionID) (dfs.Ino, error) {
	s := g.fs.link.Current.Load()
	if s.ID != id {
		return 0, appender.ErrExpired
	}
	ctx, cancel := g.fs.life.Bound(ctx)
	defer cancel()
	return g.fs.link.TakeIno(ctx, s)
}

// Change has the leader make changes under a session. Each takes effect once at most. After an error it may have.
func (g Gateway) Change(ctx context.Context, id dfs.SessionID, changes ...*metapb.ObjectChange) ([]*metapb.MutationReply, error) {
	return g.change(ctx, id, changes, false)
}

// ChangeShared is Change for the changes of many callers. A PUBLISH may get object.Waits.
func (g Gateway) ChangeShared(ctx context.Context, id dfs.SessionID, changes ...*metapb.ObjectChange) ([]*metapb.MutationReply, error) {
	return g.change(ctx, id, changes, true)
}

func (g Gateway) change(ctx context.Context, id dfs.SessionID, changes []*metapb.ObjectChange, shared bool) (_ []*metapb.MutationReply, err error) {
	s := g.fs.link.Current.Load()
	if s.ID != id {
		return nil, appender.ErrExpired
	}
	ctx, cancel := g.fs.life.Bound(ctx)
	defer cancel()
	for _, c := range changes {
		if c.Seq, err = s.Begin(ctx); err != nil {
			return nil, err
		}
		defer s.End(c.Seq)
	}
	var reply *metapb.MutateReply
	err = g.fs.link.CallLeader(ctx, &s.Throttle, func(ctx context.Context, conn *grpc.ClientConn) (_ *metapb.MutateReply, err error) {
		reply, err = metapb.NewObjectsClient(conn).ChangeObjects(ctx, &metapb.ChangeObjectsRequest{Session: uint64(id), Acked: s.Acked(), Changes: changes, Shared: shared})
		return reply, err
	})
	switch {
	case err != nil:
		return nil, err
	case reply.Expired:
		_, err := g.fs.link.Renew(ctx, s)
		return nil, errors.Join(appender.ErrExpired, err)
	case len(reply.Replies) != len(changes):
		return nil, fmt.Errorf("the master answered %d changes instead of %d", len(reply.Replies), len(changes))
	}
	return reply.Replies, nil
}

// Hold makes heartbeats report a file as open, until release. The caller then has the present leader register it.
func (g Gateway) Hold(ctx context.Context, ino dfs.Ino) (release func(), err error) {
	in := g.fs.use(ino)
	in.opened(flagRead, true)
	release = func() { in.closed(flagRead); in.release() }
	if err := g.fs.opening(ctx, ino); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// Registered returns an access key or a bucket. The reply holds while RegistryLease returns the same lease, unless that is 0.
func (g Gateway) Registered(ctx context.Context, req *metapb.RegisteredRequest) (reply *metapb.RegisteredReply, lease uint64, err error) {
	at := g.fs.leases.RequestTime()
	err = g.Call(ctx, func(ctx context.Context, c metapb.ObjectsClient, session uint64) (err error) {
		req.Session = session
		reply, err = c.Registered(ctx, req)
		return err
	})
	if err != nil || len(reply.Leases) == 0 {
		return reply, 0, err
	}
	g.fs.leases.CacheLeases(at, reply.Leases)
	return reply, g.fs.leases.LeaseFor(object.Registry, at), nil
}

// RegistryLease names the valid lease on all access keys and buckets; 0 if there is none.
func (g Gateway) RegistryLease() uint64 {
	if !g.fs.leases.Valid() {
		return 0
	}
	return g.fs.NameLease(object.Registry)
}
