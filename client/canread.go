package client

import (
	"context"

	"dfs"
)

// CanRead reports whether the servers still have the bytes of one record that an extent names. It fails if a server that
// may have them does not answer.
func (p Packer) CanRead(ctx context.Context, e dfs.FileExtent) (bool, error) {
	data, err := p.mover().ReadRun(ctx, []dfs.FileExtent{e})
	return data != nil, err
}
