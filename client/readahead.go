package client

import (
	"context"
	"slices"

	"dfs"
	"dfs/client/fetch"
)

// Bounds of read-ahead.
const (
	aheadMin    = 128 << 10 // first window, or as much as the read: two random reads may follow each other by chance
	aheadBytes  = 8 << 20   // largest window
	aheadJitter = 2 << 20   // the kernel's own read-ahead comes out of order
	aheadPlaces = 16        // in one open file, as threads read a mapped model
)

// readAhead notices that a program reads a file from front to back, also at several places in turn.
type readAhead struct {
	places []aheadPlace // the last one that was read comes first
}

type aheadPlace struct {
	start  int64 // of the first read
	next   int64 // where the next read should begin
	window int64 // 0: the program has only jumped here
	upto   int64 // end of what is fetched or being fetched
}

// continues reports whether a read belongs to the place.
func (p aheadPlace) continues(off int64) bool {
	jitter := min(2*p.window, aheadJitter)
	return off == p.next || off > 0 && off >= p.next-jitter && off <= p.next+jitter
}

// advise takes over a read, and returns what to fetch ahead. The windows of all places share limit.
func (ra *readAhead) advise(off int64, n int, limit int64) (from, to int64) {
	if n == 0 || !useReadAhead.on() {
		return 0, 0
	}
	end := off + int64(n)
	i := slices.IndexFunc(ra.places, func(p aheadPlace) bool { return p.continues(off) })
	if i < 0 {
		ra.places = slices.Insert(ra.places[:min(len(ra.places), aheadPlaces-1)], 0, aheadPlace{start: off, next: end, upto: end})
		return 0, 0
	}
	p, turns := ra.places[i], int64(1)
	for _, other := range ra.places[:i] { // those that were read since the last turn of this one
		if other.window > 0 {
			turns++
		}
	}
	p.next = max(p.next, end)
	p.window = min(max(2*p.window, aheadMin, int64(n)), aheadBytes, limit/turns)
	if from, to = max(p.upto, p.next), p.next+p.window; to-from >= p.window/2 {
		for _, other := range ra.places { // another thread has read on from there
			if other.window > 0 && other.start > off {
				to = min(to, max(other.start, from))
			}
		}
		p.upto = to
	} else {
		from, to = 0, 0 // far enough ahead
	}
	copy(ra.places[1:i+1], ra.places[:i])
	ra.places[0] = p
	return from, to
}

// stopped notes that the fetches for an advice up to to have ended early. The next read tries the rest again.
func (ra *readAhead) stopped(at, to int64) {
	if i := slices.IndexFunc(ra.places, func(p aheadPlace) bool { return p.upto == to }); i >= 0 {
		ra.places[i].upto = at
	}
}

// readAhead fetches what the program will read next.
func (f *File) readAhead(off int64, n int) {
	in := f.in
	fs := in.fs
	f.mu.Lock()
	from, advised := f.ahead.advise(off, n, fs.cfg.CacheBytes/4)
	f.mu.Unlock()
	if from >= advised {
		return
	}
	in.mu.Lock()
	to := min(advised, int64(in.attr.Size))
	list, end := in.extents.in(from, to)
	in.mu.Unlock()
	if end < to {
		defer f.stopAhead(end, advised)
		fs.fetcher.Aside(func(ctx context.Context) { _ = in.load(ctx, end, &requested{}) }) // for the next call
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
	f.ahead.stopped(at, to)
}
