package client

import (
	"context"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/queue"
	"dfs/proto/metapb"
)

// Readlink returns where a symbolic link points.
func (fs *FS) Readlink(ctx context.Context, ino dfs.Ino) (string, error) {
	if target := fs.leases.Target(ino); target != "" {
		fs.accessedIno(ino)
		return target, nil
	}
	_, reply, err := queue.Query(ctx, fs.changes, lease.Subject{Ino: ino}, metapb.MetaClient.Readlink, func(session uint64) *metapb.ReadlinkRequest {
		return &metapb.ReadlinkRequest{Ino: uint64(ino), Session: session}
	})
	if err != nil {
		return "", err
	}
	fs.leases.SetTarget(ino, string(reply.Target))
	fs.accessedIno(ino)
	return string(reply.Target), nil
}
