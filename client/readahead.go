package client

import (
	"context"
	"sync"

	"dfs/client/fetch"

	"dfs"
)

// Bounds of read-ahead.
const (
	aheadMin    = 1 << 20 // window of a reader that reads on and on
	aheadBytes  = 8 << 20 // largest window
	aheadJitter = 2 << 20 // the kernel's own read-ahead comes out of order
)

// readAhead notices that a program reads a file from front to back.
type readAhead struct {
	mu     sync.Mutex
	next   int64 // where the next read should begin
	window int64 // 0: the reader jumps
	upto   int64 // end of what is fetched or being fetched
}

// advise takes over a read, and returns what to fetch ahead.
func (ra *readAhead) advise(off int64, n int, limit int64) (from, to int64) {
	ra.mu.Lock()
	defer ra.mu.Unlock()
	end := off + int64(n)
	if off < ra.next-aheadJitter || off > ra.next+aheadJitter || off == 0 || n == 0 {
		ra.next, ra.window, ra.upto = end, 0, end
		return 0, 0
	}
	if off != ra.next && ra.window == 0 {
		ra.next = end
		return 0, 0
	}
	ra.next = max(ra.next, end)
	ra.window = min(max(2*ra.window, aheadMin), limit)
	from, to = max(ra.upto, ra.next), ra.next+ra.window
	if to-from < ra.window/2 {
		return 0, 0 // far enough ahead
	}
	ra.upto = to
	return from, to
}

// readAhead fetches what the program will read next.
func (f *File) readAhead(off int64, n int) {
	in := f.in
	fs := in.fs
	from, to := f.ahead.advise(off, n, min(aheadBytes, fs.cfg.CacheBytes/4))
	if from >= to {
		return
	}
	in.mu.Lock()
	to = min(to, int64(in.attr.Size))
	list, end := in.extents.in(from, to)
	in.mu.Unlock()
	if end < to {
		fs.fetcher.Aside(func(ctx context.Context) { _ = in.load(ctx, end, &requested{}) }) // for the next call
	}
	for run := range fetch.Runs(list, func(e dfs.Extent) dfs.Extent { return e }) {
		e, last := run[0], run[len(run)-1]
		e.Len = last.Start + last.Len - e.Start
		if !fs.fetcher.Aside(func(ctx context.Context) { fs.fetcher.Prefetch(ctx, dfs.FileExtent{Ino: in.ino, Extent: e}) }) {
			return
		}
	}
}
