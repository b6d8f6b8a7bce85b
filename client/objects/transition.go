package objects

import (
	"cmp"
	"context"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Transition asks the leader to move listed objects to a storage class soon. known is false if there is no such class.
func (b Bucket) Transition(ctx context.Context, class string, keys []*metapb.ListedKey) (known bool, err error) {
	var reply *metapb.TransitionReply
	err = b.store.link.Call(ctx, func(ctx context.Context, c metapb.ObjectsClient, session uint64) (err error) {
		reply, err = c.Transition(ctx, &metapb.TransitionRequest{Session: session, Scope: b.scope, Class: class, Keys: keys})
		return err
	})
	if reply.GetErrno() == uint32(dfs.EINVAL) {
		return false, nil
	}
	return true, cmp.Or(err, rpc.Errno(reply.GetErrno()))
}
