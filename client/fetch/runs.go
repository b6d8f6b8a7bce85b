package fetch

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"dfs"
)

// A run is extents that lie close behind each other in one record. Their places in the file may be far apart, as
// when several mounts write one file in stripes. The client fetches a run by one request.

// runGap is how many bytes between two extents of a run are fetched for nothing, at most.
const runGap = 2 * dfs.PageBytes

// Runs sorts a list by the places of its extents in the chunks, and returns its runs.
func Runs[T any](list []T, extent func(T) dfs.Extent) iter.Seq[[]T] {
	slices.SortFunc(list, func(x, y T) int {
		a, b := extent(x), extent(y)
		return cmp.Or(cmp.Compare(a.Chunk, b.Chunk), cmp.Compare(a.Record, b.Record), cmp.Compare(a.Start, b.Start))
	})
	return func(yield func([]T) bool) {
		for len(list) > 0 {
			n := 1
			for n < len(list) && follows(extent(list[n-1]), extent(list[n])) {
				n++
			}
			if !yield(list[:n]) {
				return
			}
			list = list[n:]
		}
	}
}

// follows reports whether b continues the run that ends with a.
func follows(a, b dfs.Extent) bool {
	end := a.Start + a.Len
	return keyOf(a) == keyOf(b) && b.Start >= end && b.Start <= end+runGap
}

// fetchRun fills the parts of a run. The first one brings the bytes of the rest to the cache.
func (fr *Fetcher) fetchRun(ctx context.Context, run []Part) error {
	last := run[len(run)-1].Extent
	run[0].upTo = int(last.Start + last.Len)
	for _, pt := range run {
		if err := fr.fetchPart(ctx, pt); err != nil {
			return err
		}
	}
	return nil
}
