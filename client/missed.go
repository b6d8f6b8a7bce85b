package client

import (
	"context"

	"dfs"
	"dfs/client/internal/predict"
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
