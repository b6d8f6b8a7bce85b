package client

import (
	"cmp"
	"container/list"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
)

// Bounds of cached extents.
const (
	rangeMax    = 512 // extents and loaded spans of one range
	rangeBytes  = 192 // of memory for a range without these
	extentBytes = 32  // of memory for an extent
	spanBytes   = 16  // of memory for a loaded span
)

// extentCache bounds the extents of all files. It evicts the least recently used ranges. No call relies on it: a
// caller keeps what it has requested for as long as it needs it.
type extentCache struct {
	used atomic.Int64 // bytes

	mu    sync.Mutex
	max   int64     // bytes
	order list.List // of *extentRange, the least recently used first
}

// extentShare returns how much of the memory for metadata extents may take. Inodes and names get what they leave.
func extentShare(metadataBytes int64) int64 {
	return cmp.Or(metadataBytes, metadataBytesDefault) / 3 * 2
}

// fileExtents is the cached extents of a file, for one value of its Attr.Change.
type fileExtents struct {
	cache  *extentCache
	ranges []*extentRange // in order; guarded by cache.mu
	full   span           // has no hole, as the last search for one has found; guarded as the owner is
}

// extentRange has what is cached of a file from an offset up to the next range.
type extentRange struct {
	extentList
	file  *fileExtents
	from  int64
	since time.Time // the oldest extent was cached then
	bytes int64     // that the cache has counted
	place *list.Element
}

func (c *extentCache) newFile() *fileExtents { return &fileExtents{cache: c} }

// reset drops all extents. f may be nil.
func (f *fileExtents) reset() {
	if f == nil {
		return
	}
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	f.resetLocked()
}

// +checklocks:f.cache.mu
func (f *fileExtents) resetLocked() {
	for _, r := range f.ranges {
		f.cache.order.Remove(r.place)
		f.cache.used.Add(-r.bytes)
	}
	f.ranges, f.full = nil, span{}
}

// take replaces the extents by those of another value, which has none afterwards. It does nothing if that has none.
func (f *fileExtents) take(from *fileExtents) {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	if len(from.ranges) == 0 {
		return
	}
	f.resetLocked()
	f.ranges, from.ranges = from.ranges, nil
	for _, r := range f.ranges {
		r.file = f
	}
}

// index returns the index of the range that has an offset; -1: all begin behind it.
func (f *fileExtents) index(off int64) int {
	i, found := slices.BinarySearchFunc(f.ranges, off, func(r *extentRange, off int64) int { return cmp.Compare(r.from, off) })
	if found {
		return i
	}
	return i - 1
}

// walk is extentList.walk.
func (f *fileExtents) walk(from, to int64, fn func(dfs.Extent) bool) int64 {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	for i := f.index(from); i >= 0 && i < len(f.ranges) && from < to && f.ranges[i].from <= from; i++ {
		r := f.ranges[i]
		f.cache.order.MoveToBack(r.place)
		next := r.walk(from, to, fn)
		if next == from {
			break
		}
		from = next
	}
	return from
}

// in returns the extents in [from, to), clipped to it. They end where the cache has no more.
func (f *fileExtents) in(from, to int64) (list []dfs.Extent, end int64) {
	end = f.walk(from, to, func(e dfs.Extent) bool {
		list = append(list, e)
		return true
	})
	return list, end
}

// next returns where cached extents begin again behind an offset; 0: nowhere.
func (f *fileExtents) next(off int64) int64 {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	for _, r := range f.ranges[max(f.index(off), 0):] {
		if i := r.loadedBehind(off); i < len(r.loaded) {
			return r.loaded[i].from
		}
	}
	return 0
}

// load caches extents from the leader: all that overlap [from, to).
func (f *fileExtents) load(from, to int64, list []dfs.Extent) {
	if n := len(list); n > 0 {
		from, to = min(from, int64(list[0].Off)), max(to, int64(list[n-1].End()))
	}
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	for from < to {
		i := f.index(from)
		if i < 0 {
			i = 0
			f.insert(i, &extentRange{since: time.Now()})
		}
		r, end := f.ranges[i], to
		if i+1 < len(f.ranges) {
			end = min(end, f.ranges[i+1].from)
		}
		for n := 0; len(list) > 0 && int64(list[0].Off) < end; n++ {
			e := list[0]
			if n == rangeMax/2 {
				end = int64(e.Off)
				break
			}
			r.put(clip(e, max(e.Off, uint64(from)), min(e.End(), uint64(end))))
			if int64(e.End()) > end {
				break
			}
			list = list[1:]
		}
		r.mark(from, end)
		f.cache.count(r)
		f.split(i)
		from = end
	}
	f.cache.evictLocked()
}

// bound changes the most bytes.
func (c *extentCache) bound(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.max = bytes
	c.evictLocked()
}

// +checklocks:c.mu
func (c *extentCache) evictLocked() {
	for c.used.Load() > c.max {
		c.drop(c.order.Front().Value.(*extentRange))
	}
}

// write caches an extent that was committed.
func (f *fileExtents) write(e dfs.Extent) { f.load(int64(e.Off), int64(e.End()), []dfs.Extent{e}) }

// expire empties the ranges that overlap a span, if they were cached before a time. It reports whether there were some.
func (f *fileExtents) expire(s span, before time.Time) (dropped bool) {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	for i := f.index(s.to - 1); i >= 0; i-- {
		r := f.ranges[i]
		if r.since.Before(before) {
			r.extentList, r.since, dropped = extentList{}, time.Now(), true
			f.cache.count(r)
		}
		if r.from <= s.from {
			break
		}
	}
	return dropped
}

// +checklocks:f.cache.mu
func (f *fileExtents) insert(i int, r *extentRange) {
	r.file, r.place = f, f.cache.order.PushBack(r)
	f.ranges = slices.Insert(f.ranges, i, r)
	f.cache.count(r)
}

// split halves a range until its parts are small enough.
//
// +checklocks:f.cache.mu
func (f *fileExtents) split(i int) {
	r := f.ranges[i]
	if len(r.list)+len(r.loaded) <= rangeMax {
		return
	}
	at := r.loaded[len(r.loaded)/2].from
	if len(r.list) > len(r.loaded) {
		at = int64(r.list[len(r.list)/2].Off)
	}
	f.insert(i+1, &extentRange{extentList: r.cutOff(at), from: at, since: r.since})
	f.cache.count(r)
	f.split(i + 1)
	f.split(i)
}

// count notes the memory of a range that has changed.
//
// +checklocks:c.mu
func (c *extentCache) count(r *extentRange) {
	bytes := int64(rangeBytes + extentBytes*cap(r.list) + spanBytes*cap(r.loaded))
	c.used.Add(bytes - r.bytes)
	r.bytes = bytes
	c.order.MoveToBack(r.place)
}

// drop evicts a range. Its offsets belong to the range before from then on.
//
// +checklocks:c.mu
func (c *extentCache) drop(r *extentRange) {
	f := r.file
	i := f.index(r.from)
	f.ranges = slices.Delete(f.ranges, i, i+1)
	c.order.Remove(r.place)
	c.used.Add(-r.bytes)
}
