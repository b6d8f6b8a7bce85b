package client

import (
	"context"

	"google.golang.org/grpc"

	"dfs"
	"dfs/internal/activity"
	"dfs/internal/throttle"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// subject is what a request is about: an inode, or a name in a folder. The leader must have the
// queued changes of it before the request.
type subject struct {
	ino  dfs.Ino
	name string // empty: the inode itself
	all  bool   // any queued change may matter
}

// anything is the subject of a request that any queued change may concern.
var anything = subject{all: true}

// query sends a request whose reply may be cached. The order of its steps matters:
//  1. take the request time, so that each later change makes the reply stale;
//  2. flush the queued changes of the subject;
//  3. send the request, and unpack the errno of the reply;
//  4. cache the leases and the attributes of the reply, if it is not stale.
//
// The reply is nil only if the call has failed.
func query[Request, Reply any](ctx context.Context, fs *FS, about subject, call method[Request, Reply], request func(session uint64) Request) (at requestTime, reply Reply, err error) {
	at, reply, err = askFlushed(ctx, fs, about, call, request)
	fs.leases.cacheReply(at, reply)
	return at, reply, err
}

// askFlushed is query without the last step.
func askFlushed[Request, Reply any](ctx context.Context, fs *FS, about subject, call method[Request, Reply], request func(session uint64) Request) (at requestTime, reply Reply, err error) {
	at = fs.leases.requestTime()
	if fs.leases.hasQueued(about) {
		if err := fs.changes.flushInTime(ctx); err != nil {
			return at, reply, err
		}
	}
	reply, err = ask(ctx, fs.link, call, request)
	return at, reply, err
}

// method is a method of the masters' service.
type method[Request, Reply any] func(m metapb.MetaClient, ctx context.Context, req Request, opts ...grpc.CallOption) (Reply, error)

// ask sends a request that changes nothing to the leader, and returns the reply with its errno.
// request makes the request anew for each try, since another session may have begun meanwhile.
func ask[Request, Reply any](ctx context.Context, k *link, call method[Request, Reply], request func(session uint64) Request) (reply Reply, err error) {
	k.asked.Add(1)
	err = k.callLeader(ctx, &k.readThrottle, func(ctx context.Context, conn *grpc.ClientConn) (_ *metapb.MutateReply, err error) {
		reply, err = call(metapb.NewMetaClient(conn), ctx, request(k.id()))
		return nil, err
	})
	if r, has := any(reply).(interface{ GetErrno() uint32 }); has && err == nil {
		err = rpc.Errno(r.GetErrno())
	}
	return reply, err
}

// callLeader wakes a resting client, and sends a request through a throttle until the leader answers.
func (k *link) callLeader(ctx context.Context, t *throttle.Throttle, try func(context.Context, *grpc.ClientConn) (*metapb.MutateReply, error)) error {
	defer k.life.activity.Wait(ctx, activity.Leader).End()
	ctx, cancel := k.life.bound(ctx)
	defer cancel()
	if err := k.rest.enter(ctx); err != nil {
		return err
	}
	defer k.rest.leave()
	return t.Call(ctx, k.masters, true, func(ctx context.Context, conn *grpc.ClientConn) (*metapb.MutateReply, error) {
		if k.isWithdrawn() { // the leader would have it wait for the next session
			return nil, errWithdrawn
		}
		if k.isOfOtherHistory() {
			return nil, errOtherHistory
		}
		reply, err := try(ctx, conn)
		if k.takingOver.Load() && throttle.IsWithheld(err) { // during a takeover the whole mount would wait for this file
			err = errWithheld
		}
		return reply, err
	})
}

// cacheReply caches the leases and the attributes of a reply, if it is not stale.
func (l *leases) cacheReply(at requestTime, reply any) {
	if r, has := reply.(interface{ GetLeases() []*metapb.Lease }); has {
		l.cacheLeases(at, r.GetLeases())
	}
	if r, has := reply.(interface{ GetAttr() *metapb.Attr }); has && r.GetAttr() != nil {
		attr := rpc.AttrFromProto(r.GetAttr())
		l.cacheAttr(at, &attr)
	}
}

// hasQueued reports whether the leader lacks changes of a subject.
func (l *leases) hasQueued(about subject) bool {
	if about.all || about.name != "" && !nameable(about.name) {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[about.ino]
	if n == nil || n.queued == 0 {
		return false
	}
	if about.name == "" {
		return true
	}
	// The client remembers the names that it has changed, and their inodes, until the leader has them.
	ino, known := n.find(about.name)
	child := l.inodes[ino]
	return !n.cached || known && (ino == 0 || child != nil && child.queued > 0)
}
