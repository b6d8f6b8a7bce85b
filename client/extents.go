package client

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"dfs"
)

// forever is the end of a range that has no end.
const forever = math.MaxInt64

// span is file offsets: from is the first, to is behind the last.
type span struct{ from, to int64 }

func (s span) overlaps(o span) bool { return s.from < o.to && o.from < s.to }
func (s span) contains(o span) bool { return s.from <= o.from && o.to <= s.to }

// pages is the span of whole pages around s.
func (s span) pages() span {
	to := int64(forever) // where rounding would pass the largest offset
	if s.to <= forever&^(pageBytes-1) {
		to = (s.to + pageBytes - 1) &^ (pageBytes - 1)
	}
	return span{s.from &^ (pageBytes - 1), to}
}

// extentList has all extents of a file within loaded, in order, without overlaps.
type extentList struct {
	list   []dfs.Extent
	loaded []span // in order, with space between
}

// loadedBehind returns the index of the first loaded span that ends behind off.
func (x *extentList) loadedBehind(off int64) int {
	return sort.Search(len(x.loaded), func(i int) bool { return x.loaded[i].to > off })
}

// walk calls fn for the extents in [from, to), clipped to it. It returns where it has stopped: at to, where extents
// begin to lack, or at the extent for which fn has returned false. That extent may be passed to fn again.
func (x *extentList) walk(from, to int64, fn func(dfs.Extent) bool) int64 {
	k := x.loadedBehind(from)
	if k == len(x.loaded) || x.loaded[k].from > from {
		return from
	}
	to = min(to, x.loaded[k].to)
	i, j := x.overlap(from, to)
	for _, e := range x.list[i:j] {
		if e = clip(e, max(e.Off, uint64(from)), min(e.End(), uint64(to))); !fn(e) {
			return int64(e.Off)
		}
	}
	return to
}

// load adds extents from the leader: all that overlap [from, to).
func (x *extentList) load(from, to int64, list []dfs.Extent) {
	for _, e := range list {
		x.put(e)
	}
	x.mark(from, to)
}

// cutOff removes all from an offset on, and returns it. No extent reaches over the offset. Neither part keeps
// spare memory.
func (x *extentList) cutOff(at int64) (rest extentList) {
	i, _ := x.overlap(at, at)
	k := x.loadedBehind(at)
	rest = extentList{slices.Clone(x.list[i:]), slices.Clone(x.loaded[k:])}
	if k < len(x.loaded) && x.loaded[k].from < at {
		x.loaded[k].to, rest.loaded[0].from = at, at
		k++
	}
	x.list, x.loaded = slices.Clone(x.list[:i]), slices.Clone(x.loaded[:k])
	return rest
}

// put inserts e over what is there.
func (x *extentList) put(e dfs.Extent) {
	if n := len(x.list); n == 0 || x.list[n-1].End() <= e.Off { // the usual case: bytes behind the last
		x.list = append(x.list, e)
		return
	}
	i, j := x.overlap(int64(e.Off), int64(e.End()))
	var repl [3]dfs.Extent
	r := repl[:0]
	if i < j && x.list[i].Off < e.Off {
		r = append(r, clip(x.list[i], x.list[i].Off, e.Off))
	}
	r = append(r, e)
	if i < j && x.list[j-1].End() > e.End() {
		r = append(r, clip(x.list[j-1], e.End(), x.list[j-1].End()))
	}
	x.list = slices.Replace(x.list, i, j, r...)
}

// overlap returns the range of indices of extents that overlap [from, to).
func (x *extentList) overlap(from, to int64) (i, j int) {
	i, _ = slices.BinarySearchFunc(x.list, uint64(from), func(e dfs.Extent, off uint64) int {
		if e.End() > off {
			return 1
		}
		return -1
	})
	j, _ = slices.BinarySearchFunc(x.list, uint64(to), func(e dfs.Extent, off uint64) int { return cmp.Compare(e.Off, off) })
	return i, max(i, j)
}

// clip returns the part of e in [from, to).
func clip(e dfs.Extent, from, to uint64) dfs.Extent {
	e.Start += uint32(from - e.Off)
	e.Off, e.Len = from, uint32(to-from)
	return e
}

// mark adds [from, to) to loaded.
func (x *extentList) mark(from, to int64) {
	i := x.loadedBehind(from - 1)
	j := i
	for j < len(x.loaded) && x.loaded[j].from <= to {
		from, to = min(from, x.loaded[j].from), max(to, x.loaded[j].to)
		j++
	}
	x.loaded = slices.Replace(x.loaded, i, j, span{from, to})
}
