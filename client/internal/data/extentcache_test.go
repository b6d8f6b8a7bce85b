package data

import (
	"math/rand/v2"
	"slices"
	"testing"

	"dfs"
	appender "dfs/client/append"
)

// TestExtentCacheEvictsRangesAndKnowsNothingWrong compares a small cache of two files with lists that forget nothing.
func TestExtentCacheEvictsRangesAndKnowsNothingWrong(t *testing.T) {
	const size = 200_000
	rng := rand.New(rand.NewPCG(1, 2))
	cache := &ExtentCache{max: 256 << 10}
	files := [2]*FileExtents{cache.NewFile(), cache.NewFile()}
	var truth [2]extentList
	truth[0].mark(0, Forever)
	truth[1].mark(0, Forever)
	bytewise := func(walk func(from, to int64, fn func(dfs.Extent) bool) int64, from, to int64) (list []dfs.Extent, end int64) {
		end = walk(from, to, func(e dfs.Extent) bool {
			for o := e.Off; o < e.End(); o++ {
				list = append(list, clip(e, o, o+1))
			}
			return true
		})
		return list, end
	}
	hits, least := 0, cache.max
	for i := range 30_000 {
		k, off := rng.IntN(2), rng.Int64N(size)
		f, all := files[k], &truth[k]
		switch n := rng.IntN(200); {
		case n == 0:
			first, _ := all.overlap(off, off)
			list := all.List[first:min(first+1+rng.IntN(2000), len(all.List))]
			f.Load(off, ListedEnd(list, first+len(list) < len(all.List)), list)
		default:
			e := dfs.Extent{Off: uint64(off), Len: 1 + uint32(rng.IntN(1+n/10)), Chunk: dfs.ChunkID(i), Start: uint32(i)}
			f.Write(e)
			all.put(e)
		}
		off = rng.Int64N(size)
		got, end := bytewise(f.Walk, off, off+100)
		if want, _ := bytewise(all.Walk, off, end); !slices.Equal(got, want) {
			t.Fatalf("step %d, [%d,%d): %v, want %v", i, off, end, got, want)
		}
		hits += len(got)
		if used := cache.Used.Load(); used > cache.max {
			t.Fatalf("%d bytes of %d", used, cache.max)
		} else if i > 20_000 {
			least = min(least, used)
		}
	}
	if hits == 0 || least < cache.max*3/4 {
		t.Errorf("%d bytes were found, and the cache shrank to %d of %d bytes: want it to evict a part only", hits, least, cache.max)
	}
	files[0].Reset()
	files[1].Reset()
	if cache.Used.Load() != 0 || cache.order.Len() != 0 {
		t.Errorf("%d bytes in %d ranges are left", cache.Used.Load(), cache.order.Len())
	}
}

func TestDefaultCacheHoldsAMillionExtents(t *testing.T) {
	f := (&ExtentCache{max: (64 << 20) / 3 * 2}).NewFile()
	list := make([]dfs.Extent, 4096)
	const page, extents = dfs.PageBytes, 1 << 20
	for from := 0; from < extents; from += len(list) {
		for i := range list {
			list[i] = dfs.Extent{Off: uint64(from+i) * page, Len: page}
		}
		f.Load(int64(from)*page, ListedEnd(list, true), list)
	}
	if end := f.Walk(0, Forever, func(dfs.Extent) bool { return true }); end != extents*page {
		t.Errorf("the cache has the first %d extents, in %d bytes", end/page, f.cache.Used.Load())
	}
}

// If the client dies between two parts, the leader must still replay the pieces, and must not have freed their chunk.
func TestOnlyTheLastPartOfACommitSealsAndCountsItsPieces(t *testing.T) {
	e := func(off uint64, n uint32) dfs.Extent { return dfs.Extent{Off: off, Len: n, Start: uint32(off)} }
	parts := Divide(&appender.Batch{
		Chunks: []appender.ChunkCommit{{Chunk: 1, Committed: 8192, Sealed: true}},
		Files: []appender.FileCommit{
			{Ino: 2, Extents: []dfs.Extent{e(0, 10)}, SizeMin: 10, Prev: 1, Seq: 2},
			{Ino: 3, Extents: []dfs.Extent{e(100, 10), e(50, 10)}, SizeMin: 110, Prev: 3, Seq: 5},
		},
	}, []uint64{14, 20})
	if len(parts) != 3 || parts[0].Chunks[0].Sealed || parts[0].Chunks[0].Committed != 8192 || !parts[2].Chunks[0].Sealed {
		t.Fatalf("%+v", parts)
	}
	var extents []dfs.Extent
	var seqs, sizes []uint64
	for _, p := range parts {
		for _, f := range p.Files {
			extents, seqs, sizes = append(extents, f.Extents...), append(seqs, f.Seq), append(sizes, f.SizeMin)
		}
	}
	if !slices.Equal(extents, []dfs.Extent{e(0, 10), e(100, 4), e(104, 6), e(50, 10)}) || !slices.Equal(seqs, []uint64{2, 3, 3, 5}) || !slices.Equal(sizes, []uint64{10, 0, 0, 110}) {
		t.Errorf("extents %v, sequences %v, sizes %v", extents, seqs, sizes)
	}
}
