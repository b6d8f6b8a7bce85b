package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"dfs"
	"dfs/proto/adminpb"
)

// packing are the options of a cluster that frees dead bytes soon.
func packing(level uint32) Options {
	return Options{Masters: 1, Level: level, ReclaimEvery: time.Second, RestAfter: time.Second, DropWait: 300 * time.Millisecond, ReportInterval: 300 * time.Millisecond}
}

// taken returns the bytes that the disk of the first chunk server has in use.
func (c *Cluster) taken() int { return c.takenOn(c.chunks[0]) }

func (c *Cluster) takenOn(s *chunk) int {
	total, free, err := s.fs.Usage(s.dir)
	c.ok(err)
	return int(total - free)
}

// takesAtMost waits until the disk has so many bytes more in use than before, or fewer.
func (c *Cluster) takesAtMost(before, most int) {
	c.t.Helper()
	for range 60 {
		if time.Sleep(time.Second); c.taken()-before <= most {
			c.t.Logf("%d KiB are stored, and %d are allowed", (c.taken()-before)>>10, most>>10)
			return
		}
	}
	c.t.Errorf("%d KiB are stored, want at most %d", (c.taken()-before)>>10, most>>10)
}

// A database writes pages in batches, and all but some snapshots expire. Each record keeps a few live pages.
func TestHistoryOfADatabaseTakesAtMostTwiceItsBytes(t *testing.T) {
	inMemory(t, packing(0), func(t *testing.T, c *Cluster) {
		const page, pages, hot, rounds, keepEvery = 4096, 512, 48, 36, 9
		before, u, rng := c.taken(), user{t, "database", c.dialNow()}, rand.New(rand.NewPCG(1, 2))
		now := content(0, page*pages)
		u.writeFile("/db", now)
		f, err := u.fs.Open(t.Context(), root, u.find(dfs.RootIno, "db"), oRDWR)
		c.ok(err)
		kept, needed, changed := map[int][]byte{}, len(now), map[int]bool{}
		for round := range rounds {
			number := c.snapshot(fmt.Sprint(round))
			if round%keepEvery == 0 {
				kept[round], needed, changed = slices.Clone(now), needed+len(changed)*page, map[int]bool{}
			} else {
				c.removeSnapshot(number)
			}
			for i := range hot + 4 {
				at := 2 * i
				if i >= hot {
					at = rng.IntN(pages)
				}
				changed[at] = true
				copy(now[at*page:], content(rng.Uint64(), page))
				u.write(f, now[at*page:][:page], int64(at*page))
			}
			c.ok(f.Fsync(t.Context(), true))
			time.Sleep(time.Duration(round%3) * time.Second) // at times the leader defragments the file
		}
		needed += len(changed) * page
		f.Release()
		c.ok(u.fs.Close())
		c.takesAtMost(before, 2*needed)
		st, err := c.Status()
		c.ok(err)
		is(u, "bytes of history", st.Space.HistoryBytes <= uint64(needed-len(now)), true)
		u = user{t, "reader", c.Client()}
		u.reads("/db", now)
		for round, want := range kept {
			u.reads(fmt.Sprintf("/.dfs-snapshots/%d/db", round), want)
		}
		c.sound()
	})
}

func TestOneOldByteKeepsNoChunk(t *testing.T) {
	for _, level := range []uint32{8, 9} {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			o := packing(level)
			o.RestAfter = time.Hour
			inMemory(t, o, func(t *testing.T, c *Cluster) {
				const lines, line = 300, 100
				before, u, log := c.taken(), user{t, "writer", c.dialNow()}, content(1, lines*line)
				u.writeFile("/byte", []byte{1})
				f, _, err := u.fs.Create(t.Context(), root, dfs.RootIno, "log", 0o644, oRDWR|oCreate)
				c.ok(err)
				for i := range lines {
					u.syncs(f, log[i*line:][:line], int64(i*line))
				}
				f.Release()
				c.snapshot("s")
				u.writeFile("/byte", []byte{2})
				c.setQuota(adminpb.Quota_FOLDER, uint64(dfs.RootIno), dfs.Use{Bytes: 1, Files: 1}) // packing needs no room in it
				c.ok(u.fs.Close())
				c.takesAtMost(before, 2*len(log)+32<<10)
				u = user{t, "reader", c.Client()}
				u.reads("/.dfs-snapshots/s/byte", []byte{1})
				u.reads("/.dfs-snapshots/s/log", log)
				u.reads("/log", log)
				st, err := c.Status()
				c.ok(err)
				is(u, "level", st.Level, level)
				c.sound()
			})
		})
	}
}

// So many copies share a small part of a chunk that it seems full.
func TestSharedBytesArePackedOnce(t *testing.T) {
	inMemory(t, packing(0), func(t *testing.T, c *Cluster) {
		const size, part, copies = 4 << 20, 256 << 10, 14
		before, u, data := c.taken(), user{t, "writer", c.dialNow()}, content(1, size)
		u.writeFile("/f", data)
		f, err := u.fs.Open(t.Context(), root, u.find(dfs.RootIno, "f"), oRDWR)
		c.ok(err)
		var want []byte
		for i := range copies {
			to, _, err := u.fs.Create(t.Context(), root, dfs.RootIno, fmt.Sprint(i), 0o644, oRDWR|oCreate)
			c.ok(err)
			want = nil
			for off := 0; off < size; off += size / 4 { // a bit of each record
				_, err := f.CopyRange(t.Context(), int64(off), to, int64(len(want)), part/4)
				c.ok(err)
				want = append(want, data[off:][:part/4]...)
			}
			to.Release()
		}
		f.Release()
		c.ok(u.fs.Unlink(t.Context(), root, dfs.RootIno, "f"))
		c.snapshot("s")
		c.ok(u.fs.Unlink(t.Context(), root, dfs.RootIno, "0"))
		c.ok(u.fs.Close())
		c.takesAtMost(before, 2*part)
		u = user{t, "reader", c.Client()}
		u.reads("/.dfs-snapshots/s/0", want)
		for i := 1; i < copies; i++ {
			u.reads(fmt.Sprint("/", i), want)
		}
		c.sound()
	})
}
