package session

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/activity"
	"dfs/internal/protocol/allowance"
	"dfs/internal/protocol/throttle"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Method is a method of the masters' service.
type Method[Request, Reply any] func(m metapb.MetaClient, ctx context.Context, req Request, opts ...grpc.CallOption) (Reply, error)

// Ask sends a request that changes nothing to the leader, and returns the reply with its errno.
// request makes the request anew for each try, since another session may have begun meanwhile.
func Ask[Request, Reply any](ctx context.Context, k *Link, call Method[Request, Reply], request func(session uint64) Request) (reply Reply, err error) {
	k.Asked.Add(1)
	err = k.CallLeader(ctx, &k.ReadThrottle, func(ctx context.Context, conn *grpc.ClientConn) (_ *metapb.MutateReply, err error) {
		reply, err = call(metapb.NewMetaClient(conn), ctx, request(k.ID()))
		return nil, err
	})
	if r, has := any(reply).(interface{ GetErrno() uint32 }); has && err == nil {
		err = rpc.Errno(r.GetErrno())
	}
	return reply, err
}

// CallLeader wakes a resting client, and sends a request through a throttle until the leader answers.
func (k *Link) CallLeader(ctx context.Context, t *throttle.Throttle, try func(context.Context, *grpc.ClientConn) (*metapb.MutateReply, error)) error {
	defer k.life.Activity.Wait(ctx, activity.Leader).End()
	ctx, cancel := k.life.Bound(ctx)
	defer cancel()
	if err := k.Rest.Enter(ctx); err != nil {
		return err
	}
	defer k.Rest.Leave()
	k.life.Rates.Own().Charge(allowance.Operations, 1)
	return t.Call(ctx, k.Masters, true, func(ctx context.Context, conn *grpc.ClientConn) (*metapb.MutateReply, error) {
		if k.IsWithdrawn() { // the leader would have it wait for the next session
			return nil, ErrWithdrawn
		}
		if k.IsOfOtherHistory() {
			return nil, ErrOtherHistory
		}
		reply, err := try(ctx, conn)
		if k.TakingOver.Load() && throttle.IsWithheld(err) { // during a takeover the whole mount would wait for this file
			err = ErrWithheld
		}
		return reply, err
	})
}

// SendReturn answers a recall. If that fails, the leader recalls again or ends the session.
func (k *Link) SendReturn(req *metapb.ReturnRequest) {
	req.Session = k.ID()
	ctx, cancel := context.WithTimeout(k.life.Ctx, time.Minute)
	defer cancel()
	err := k.Masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := metapb.NewMetaClient(conn).Return(ctx, req)
		return err
	})
	if err != nil && k.life.Ctx.Err() == nil {
		k.life.Logger.Warn("cannot return leases", "err", err)
	}
}
