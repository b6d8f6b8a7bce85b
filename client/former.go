package client

import (
	"context"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/predict"
	"dfs/client/internal/queue"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// regain requests the leases on a former inode and on those beside it. It reports whether the inode may be cached now.
func (p *follower) regain(ctx context.Context, ino dfs.Ino) bool {
	l := p.leases
	if !predict.Regain.On() || !l.Valid() && !p.link.Rest.Asleep.Load() {
		return false
	}
	taken := l.TakeFormer(ino)
	if taken == nil {
		return false
	}
	req := &metapb.NearRequest{}
	for ino, x := range taken {
		if x.Writes() {
			req.Exclusive = append(req.Exclusive, uint64(ino))
		} else {
			req.Shared = append(req.Shared, uint64(ino))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, predict.Patience)
	defer cancel()
	req.Session = p.link.ID()
	at, reply, err := queue.Query(ctx, p.changes, lease.Anything, metapb.MetaClient.Near, func(uint64) *metapb.NearRequest { return req })
	if err != nil || req.Session != p.link.ID() {
		return false
	}
	for _, file := range reply.Files {
		attr := rpc.AttrFromProto(file.Attr)
		l.CacheAttr(at, &attr)
		p.noteAttr(attr)
		if x := taken[attr.Ino]; x != nil && x.Attr.Change == attr.Change && x.Attr.Ctime == attr.Ctime {
			l.Resume(x, at)
		}
	}
	return true
}
