package store

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"dfs"
	"dfs/meta"
	format "dfs/meta/row"
)

// reverseIndexed keeps a row from the chunk to each extent, which dfs does not. It is the least that such an index would cost:
// it reads no row to find the old entry.
type reverseIndexed struct {
	*Batch
	entries [][]byte // by page of the one file
}

func (r reverseIndexed) Set(k, v []byte) error {
	if k[0] != byte(format.KindExtent) {
		return r.Batch.Set(k, v)
	}
	e, err := format.DecodeExtent(format.Number(k, 1), v)
	entry := &r.entries[e.Off/dfs.PageBytes]
	if *entry != nil {
		err = cmp.Or(err, r.Delete(*entry))
	}
	*entry = append(format.Key2(0xf0, uint64(e.Chunk), uint64(e.Record)), k[1:]...)
	return cmp.Or(err, r.Batch.Set(*entry, []byte{format.Version}), r.Batch.Set(k, v))
}

// BenchmarkScaleReverseIndex compares the two ways to find the live bytes of a chunk: an index that each write maintains, and a
// scan of all extents. Two stores take turns to write all pages of a file twice, at random. Run it with -benchtime 1x.
func BenchmarkScaleReverseIndex(b *testing.B) {
	const pages, together, file = 1 << 18, 16, dfs.FirstIno
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var stores [2]*cutter
	for i := range stores {
		c := &cutter{b: b, s: mustOpen(b, b.TempDir())}
		defer mustClose(b, c.s)
		c.boot()
		c.apply(c.next(&meta.Create{Parent: dfs.RootIno, Name: "f", Ino: file}))
		stores[i] = c
	}
	entries := make([][]byte, pages)
	stores[1].wrap = func(b *Batch) meta.Table { return reverseIndexed{b, entries} }
	var list []dfs.Extent
	for i, page := range append(rand.Perm(pages), rand.Perm(pages)...) {
		record := dfs.FirstRecord + uint32(i/64)*dfs.PageBytes
		list = append(list, dfs.Extent{Off: uint64(page) * dfs.PageBytes, Len: dfs.PageBytes, Chunk: chunk, Record: record, RecordLen: dfs.PageBytes})
		if len(list) == together {
			for _, c := range stores {
				c.apply(c.next(&meta.Commit{Files: []meta.FileCommit{{Ino: file, Extents: list}}}))
			}
			list = nil
		}
	}
	for i, name := range []string{"write", "indexed-write"} {
		var sum time.Duration
		for _, took := range stores[i].took {
			sum += took
		}
		b.ReportMetric(float64(sum)/(2*pages), fmt.Sprint("cpu-ns/", name))
	}
	began, rows := threadTime(), 0
	stores[0].view(func(v meta.View) error { return v.EachExtentRow(func(meta.ExtentRow) error { rows++; return nil }) })
	b.ReportMetric(float64(threadTime()-began)/float64(rows), "cpu-ns/scanned-row")
}
