package data

import (
	"cmp"
	"math"
	"os"
	"slices"
	"sort"

	"dfs"
)

// Forever is the end of a range that has no end.
const Forever = math.MaxInt64

// Span is file offsets: from is the first, to is behind the last.
type Span struct{ From, To int64 }

// Overlaps reports whether two spans share a byte.
func (s Span) Overlaps(o Span) bool { return s.From < o.To && o.From < s.To }

// Contains reports whether o lies within s.
func (s Span) Contains(o Span) bool { return s.From <= o.From && o.To <= s.To }

// Pages is the span of whole pages around s.
func (s Span) Pages() Span {
	to := int64(Forever) // where rounding would pass the largest offset
	if s.To <= Forever&^(PageBytes-1) {
		to = (s.To + PageBytes - 1) &^ (PageBytes - 1)
	}
	return Span{s.From &^ (PageBytes - 1), to}
}

// extentList has all extents of a file within loaded, in order, without overlaps.
type extentList struct {
	List   []dfs.Extent
	loaded []Span // in order, with space between
}

// loadedBehind returns the index of the first loaded span that ends behind off.
func (x *extentList) loadedBehind(off int64) int {
	return sort.Search(len(x.loaded), func(i int) bool { return x.loaded[i].To > off })
}

// Walk calls fn for the extents in [from, to), clipped to it. It returns where it has stopped: at to, where extents
// begin to lack, or at the extent for which fn has returned false. That extent may be passed to fn again.
func (x *extentList) Walk(from, to int64, fn func(dfs.Extent) bool) int64 {
	k := x.loadedBehind(from)
	if k == len(x.loaded) || x.loaded[k].From > from {
		return from
	}
	to = min(to, x.loaded[k].To)
	i, j := x.overlap(from, to)
	for _, e := range x.List[i:j] {
		if e = clip(e, max(e.Off, uint64(from)), min(e.End(), uint64(to))); !fn(e) {
			return int64(e.Off)
		}
	}
	return to
}

// Load adds extents from the leader: all that overlap [from, to).
func (x *extentList) Load(from, to int64, list []dfs.Extent) {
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
	rest = extentList{slices.Clone(x.List[i:]), slices.Clone(x.loaded[k:])}
	if k < len(x.loaded) && x.loaded[k].From < at {
		x.loaded[k].To, rest.loaded[0].From = at, at
		k++
	}
	x.List, x.loaded = slices.Clone(x.List[:i]), slices.Clone(x.loaded[:k])
	return rest
}

// put inserts e over what is there.
func (x *extentList) put(e dfs.Extent) {
	if n := len(x.List); n == 0 || x.List[n-1].End() <= e.Off { // the usual case: bytes behind the last
		x.List = append(x.List, e)
		return
	}
	i, j := x.overlap(int64(e.Off), int64(e.End()))
	var repl [3]dfs.Extent
	r := repl[:0]
	if i < j && x.List[i].Off < e.Off {
		r = append(r, clip(x.List[i], x.List[i].Off, e.Off))
	}
	r = append(r, e)
	if i < j && x.List[j-1].End() > e.End() {
		r = append(r, clip(x.List[j-1], e.End(), x.List[j-1].End()))
	}
	x.List = slices.Replace(x.List, i, j, r...)
}

// overlap returns the range of indices of extents that overlap [from, to).
func (x *extentList) overlap(from, to int64) (i, j int) {
	i, _ = slices.BinarySearchFunc(x.List, uint64(from), func(e dfs.Extent, off uint64) int {
		if e.End() > off {
			return 1
		}
		return -1
	})
	j, _ = slices.BinarySearchFunc(x.List, uint64(to), func(e dfs.Extent, off uint64) int { return cmp.Compare(e.Off, off) })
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
	for j < len(x.loaded) && x.loaded[j].From <= to {
		from, to = min(from, x.loaded[j].From), max(to, x.loaded[j].To)
		j++
	}
	x.loaded = slices.Replace(x.loaded, i, j, Span{from, to})
}

// LengthOf returns the bytes of some spans.
func LengthOf(spans []Span) (n int64) {
	for _, s := range spans {
		n += s.To - s.From
	}
	return n
}

// WholePages returns the pages that lie wholly within a span.
func WholePages(s Span) Span {
	return Span{(s.From + PageBytes - 1) &^ (PageBytes - 1), s.To &^ (PageBytes - 1)}
}

// Everything is the whole file.
var Everything = Span{0, Forever}

// Rest returns the parts of a span that are in none of the others.
func Rest(within Span, spans []Span) (out []Span) {
	slices.SortFunc(spans, func(a, b Span) int { return int(min(max(a.From-b.From, -1), 1)) })
	at := within.From
	for _, s := range spans {
		if to := min(s.From, within.To); to > at {
			out = append(out, Span{at, to})
		}
		at = max(at, s.To)
	}
	if at < within.To {
		out = append(out, Span{at, within.To})
	}
	return out
}

// Requested is the extents that one call has requested. The call keeps them, because the cache may not. The zero value
// has none.
type Requested struct {
	extentList
	change   uint64 // the Attr.Change that they are of
	Restarts int    // how often the file has changed during the call
}

// Of drops the extents unless they are of a version of the file.
func (r *Requested) Of(change uint64) {
	if r.change != change && len(r.loaded) > 0 {
		r.extentList = extentList{}
		r.Restarts++
	}
	r.change = change
}

// ListedEnd returns up to where a reply has all extents.
func ListedEnd(list []dfs.Extent, more bool) int64 {
	if more && len(list) > 0 {
		return int64(list[len(list)-1].End())
	}
	return Forever
}

// PageBytes is the unit in which the kernel locks, reads and drops the bytes of a file: 16 or 64 KiB on some arm64 machines.
var PageBytes = int64(os.Getpagesize())
