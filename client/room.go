package client

import (
	"context"

	"dfs/client/internal/session"
)

// waitCommitted waits until the pieces up to seq are committed or have failed, also while the leader makes room for them.
func (in *inode) waitCommitted(ctx context.Context, seq uint64) error {
	defer in.waitForChunks(ctx).End()
	return session.WhileRoomComes(ctx, in.fs.link.AwaitRoom, func() error { return in.file.Wait(ctx, seq) })
}
