package client

import (
	"context"
)

// waitCommitted waits until the pieces up to seq are committed or have failed, also while the leader makes room for them.
func (in *inode) waitCommitted(ctx context.Context, seq uint64) error {
	defer in.waitForChunks(ctx).End()
	return in.fs.link.WhileRoomComes(ctx, func() error { return in.file.Wait(ctx, seq) })
}
