package fetch

import (
	"context"

	"dfs/internal/activity"
)

// Once reads an extent that no caller is likely to read again, past the cache and without a copy. data is a part of buffer,
// which is from rpc.Alloc.
func (fr *Fetcher) Once(ctx context.Context, pt Part) (data, buffer []byte, err error) {
	defer fr.cfg.Activity.Wait(ctx, activity.Chunks).End()
	from, to := int(pt.Extent.Start), int(pt.Extent.Start+pt.Extent.Len)
	off, buffer, err := fr.load(ctx, pt, from, to)
	if err != nil {
		return nil, nil, err
	}
	return buffer[from-off : to-off], buffer, nil
}
