package store

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"dfs"
	"dfs/internal/disk"
	"dfs/meta"
)

// tree is a store with files in folders of a thousand, on a disk that counts its reads.
type tree struct {
	mem   *disk.Mem
	files int
	reads atomic.Int64
}

const folderFiles = 1000

func folderOf(file int) dfs.Ino { return dfs.FirstIno + dfs.Ino(file/folderFiles*(folderFiles+1)) }

func newTree(t testing.TB, files int) *tree {
	x := &tree{mem: disk.NewMem(), files: files}
	s, err := Open(x.mem, "/meta", nil)
	if err != nil {
		t.Fatal(err)
	}
	var memo meta.Memo
	b, session, seq := s.Batch(), dfs.SessionID(0), uint64(0)
	apply := func(op meta.Op) meta.Reply {
		c := meta.Command{Session: session, Op: op, Time: dfs.Time{Sec: int64(seq), Nsec: rand.Uint32N(1e9)}}
		if session != 0 {
			seq++
			c.Seq, c.Acked = seq, seq
		}
		r, err := memo.Apply(b, c)
		if err != nil || r.Errno != dfs.OK {
			t.Fatalf("%T: %v, %v", op, r.Errno, err)
		}
		return r
	}
	apply(&meta.Bootstrap{Cluster: 1, Buckets: 1})
	session = apply(&meta.OpenSession{Nonce: 1}).Session
	for granted, i := uint64(0), 0; i < files; i += folderFiles {
		dir := folderOf(i)
		for granted <= uint64(dir)+folderFiles {
			granted = apply(&meta.GrantIDs{Inodes: true}).Inodes.To
		}
		apply(&meta.Create{Parent: dfs.RootIno, Name: fmt.Sprint(i), Ino: dir, Mode: dfs.TypeDir | 0o755})
		for n := range folderFiles {
			apply(&meta.Create{Parent: dir, Name: fmt.Sprint("file-", i+n), Ino: dir + 1 + dfs.Ino(n), Mode: dfs.TypeFile | 0o644})
		}
		if err := s.Commit(b, Position{Index: seq, Term: 1}); err != nil {
			t.Fatal(err)
		}
		b = s.Batch()
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	mustClose(t, s)
	x.mem.Fail(disk.Rule{Op: disk.OpRead, Path: "*.sst", Do: func() { x.reads.Add(1) }})
	return x
}

// readsOfALookup returns how often a lookup of a random file reads from the disk, once the cache is warm.
func (x *tree) readsOfALookup(t testing.TB, cacheBytes int64, lookups int) float64 {
	s, err := OpenCached(x.mem, "/meta", nil, cacheBytes)
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, s)
	for range 2 {
		x.reads.Store(0)
		for range lookups {
			i := rand.IntN(x.files)
			if err := s.View(func(r meta.Reader) error {
				_, err := meta.NewView(r).Lookup(dfs.Cred{}, folderOf(i), fmt.Sprint("file-", i))
				return err
			}); err != nil {
				t.Fatal(err)
			}
		}
	}
	return float64(x.reads.Load()) / float64(lookups)
}

func TestLargerCacheSavesReads(t *testing.T) {
	x := newTree(t, 10_000)
	if small, large := x.readsOfALookup(t, 800<<10, 1000), x.readsOfALookup(t, 8000<<10, 1000); small < 0.5 || large > 0.2 {
		t.Errorf("a lookup reads %.2f times, and %.2f times with ten times the cache", small, large)
	}
}

// BenchmarkScaleLookup gives the cache 30 bytes for each file, as --memory 8GiB does for 100 million files.
func BenchmarkScaleLookup(b *testing.B) {
	for _, files := range []int{100_000, 1_000_000} {
		b.Run(fmt.Sprint("files=", files), func(b *testing.B) {
			x := newTree(b, files)
			for b.Loop() {
				b.ReportMetric(x.readsOfALookup(b, 30*int64(files), 20_000), "reads/lookup")
			}
		})
	}
}
