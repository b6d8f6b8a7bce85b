package fuse

import (
	"context"
	"encoding/json"
	"errors"
	"os"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs"
	"dfs/client"
	"dfs/client/diskcache"
)

// orderCache carries out a diskcache.Order. The cache serves all users of the mount, so only root and the mount's own user
// pin and drop. They do not if it serves other mounts too.
func (fs *fileSystem) orderCache(ctx context.Context, header *gofuse.InHeader, text string) ([]byte, error) {
	var order diskcache.Order
	var answer diskcache.Answer
	var err error
	cache := fs.client.DiskCache()
	switch uid := fs.callerOf(header).UID; {
	case json.Unmarshal([]byte(text), &order) != nil:
		return nil, dfs.EINVAL
	case cache == nil:
		return json.Marshal(answer)
	case (order.Drop || order.Pin || order.Unpin) && (uid != 0 && uid != uint32(os.Geteuid()) || fs.client.HasSharedCaches()):
		return nil, dfs.EPERM
	case order.Drop:
		err = cache.Drop(ctx)
	case order.Unpin:
		err = cache.Unpin(ctx, order.Since)
	case order.Warm:
		var f *client.File
		if f, err = fs.client.Open(ctx, fs.asker(header), fs.ino(header.NodeId), uint32(os.O_RDONLY)); err != nil { // the kernel has checked nothing
			return nil, err
		}
		defer f.Release()
		answer.Next, err = cache.Warm(ctx, f, order.Off, diskcache.Warming{Since: order.Since, Pin: order.Pin})
	}
	if answer.Stats = new(cache.Stats()); errors.Is(err, context.Canceled) {
		return nil, err
	} else if err != nil {
		answer.Error, answer.Full = err.Error(), errors.Is(err, diskcache.ErrFull)
	}
	return json.Marshal(answer)
}
