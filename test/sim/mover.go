package sim

import (
	"context"
	"sync/atomic"

	"dfs"
	"dfs/client"
)

// mover is the client by which a master moves bytes. It counts the scattered runs that it has rewritten.
type mover struct {
	client.Packer
	rewritten *atomic.Int64
}

func (m mover) Rewrite(ctx context.Context, runs [][]dfs.FileExtent) error {
	err := m.FS.Rewrite(ctx, runs)
	if err == nil {
		m.rewritten.Add(int64(len(runs)))
	}
	return err
}
