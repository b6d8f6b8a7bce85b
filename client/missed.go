package client

import (
	"context"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/predict"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// askMissed requests the missed names of a folder in place of a lookup. It reports whether the name may be cached now.
func (fs *FS) askMissed(ctx context.Context, folder dfs.Ino) bool {
	if !fs.leases.MayAskMissed(folder) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, predict.Patience)
	defer cancel()
	_, _, err := fs.askAttr(ctx, folder, false)
	return err == nil
}

// cacheMissed takes over the reply to a request that has named the serial of kept names.
func (p *follower) cacheMissed(at lease.RequestTime, folder dfs.Ino, serial uint64, reply *metapb.GetAttrReply) {
	if len(reply.Leases) == 0 {
		return // a later request may do better
	}
	p.leases.ResumeNames(at, folder, serial, reply.Missed)
	for _, f := range reply.Missed.GetFiles() {
		attr := rpc.AttrFromProto(f.Attr)
		p.leases.CacheAttr(at, &attr)
		if len(f.Extents) > 0 {
			p.leases.CacheExtents(at, &attr, f.Extents)
		}
		p.noteAttr(attr)
		p.joinTurn(attr.Ino, folder)
	}
}
