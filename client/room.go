package client

import (
	"context"
	"errors"

	"dfs"
)

// waitCommitted waits until the pieces up to seq are committed or have failed, also while the leader makes room for them.
func (in *inode) waitCommitted(ctx context.Context, seq uint64) error {
	defer in.waitForChunks(ctx).End()
	for full := false; ; full = true {
		err := in.file.Wait(ctx, seq)
		if full && errors.Is(err, context.DeadlineExceeded) {
			return dfs.ENOSPC
		}
		if !errors.Is(err, dfs.ENOSPC) || !in.fs.link.AwaitRoom(ctx) {
			return err
		}
	}
}
