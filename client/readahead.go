package client

import (
	"context"

	"dfs/client/internal/data"
)

// readAhead fetches what the program will read next.
func (f *File) readAhead(off int64, n int, size uint64) {
	in := f.in
	fs := in.fs
	from, advised := fs.fetcher.Advise(&f.ahead, off, n, int64(size))
	if from >= advised {
		return
	}
	in.mu.Lock()
	to := min(advised, int64(in.attr.Size))
	list, end := in.extents.In(from, to)
	in.mu.Unlock()
	if end < to {
		defer f.ahead.Stopped(end, advised)
		fs.fetcher.Aside(func(ctx context.Context) { _ = in.load(ctx, end, &data.Requested{}) }) // for the next call
	}
	if at, stopped := fs.fetcher.Ahead(in.ino, list); stopped {
		f.ahead.Stopped(at, advised)
	}
}
