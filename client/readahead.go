package client

import (
	"context"

	"dfs"
	"dfs/client/fetch"
	"dfs/client/internal/data"
)

// predict.ReadAhead fetches what the program will read next.
func (f *File) readAhead(off int64, n int) {
	in := f.in
	fs := in.fs
	f.mu.Lock()
	from, advised := f.ahead.Advise(off, n, fs.cfg.CacheBytes/4)
	f.mu.Unlock()
	if from >= advised {
		return
	}
	in.mu.Lock()
	to := min(advised, int64(in.attr.Size))
	list, end := in.extents.In(from, to)
	in.mu.Unlock()
	if end < to {
		defer f.stopAhead(end, advised)
		fs.fetcher.Aside(func(ctx context.Context) { _ = in.load(ctx, end, &data.Requested{}) }) // for the next call
	}
	for run := range fetch.Runs(list, func(e dfs.Extent) dfs.Extent { return e }) {
		e, last := run[0], run[len(run)-1]
		e.Len = last.Start + last.Len - e.Start
		if !fs.fetcher.Aside(func(ctx context.Context) { fs.fetcher.Prefetch(ctx, dfs.FileExtent{Ino: in.ino, Extent: e}) }) {
			f.stopAhead(from, advised)
			return
		}
	}
}

func (f *File) stopAhead(at, to int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ahead.Stopped(at, to)
}
