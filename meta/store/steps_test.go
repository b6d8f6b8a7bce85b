package store

import (
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/meta"
	"dfs/meta/query"
)

// cutter applies commands to a store, each in a batch of its own, and notes how long each holds up the next.
type cutter struct {
	b       *testing.B
	s       *Store
	memo    meta.Memo
	index   uint64
	session dfs.SessionID
	took    []time.Duration // processor time, which other programs do not stretch

	wrap func(*Batch) meta.Table // may be nil
}

func threadTime() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts) // Linux has this clock
	return time.Duration(ts.Nano())
}

func (c *cutter) apply(cmd meta.Command) meta.Reply {
	began, batch := threadTime(), c.s.Batch()
	var table meta.Table = batch
	if c.wrap != nil {
		table = c.wrap(batch)
	}
	r, err := c.memo.Apply(table, cmd)
	if c.index++; err == nil {
		err = c.s.Commit(batch, Position{Index: c.index, Term: 1})
	}
	if err != nil || r.Errno != dfs.OK || r.StaleMap {
		c.b.Fatalf("%T: %+v, %v", cmd.Op, r, err)
	}
	c.took = append(c.took, threadTime()-began)
	return r
}

func (c *cutter) next(op meta.Op) meta.Command {
	return meta.Command{Session: c.session, Seq: c.index + 1, Acked: c.index + 1, Op: op}
}

func (c *cutter) view(fn func(v meta.View) error) {
	if err := c.s.View(func(r meta.Reader) error { return fn(meta.NewView(r)) }); err != nil {
		c.b.Fatal(err)
	}
}

func (c *cutter) inSteps(op meta.Op) {
	cmd, steps := c.next(op), []meta.Command(nil)
	c.view(func(v meta.View) (err error) {
		var last meta.Op
		if steps, last, err = v.Steps(&cmd); len(steps) > 0 {
			op = last
		}
		return err
	})
	for _, step := range steps {
		c.apply(step)
	}
	c.apply(c.next(op))
}

// chunk has the bytes of all files.
var chunk = dfs.MakeChunkID(dfs.DefaultLayout, 1)

// boot makes a state with a session and the chunk.
func (c *cutter) boot() {
	c.apply(meta.Command{Op: &meta.Bootstrap{Cluster: 1, Buckets: 1}})
	c.apply(meta.Command{Op: &meta.SetLevel{Level: meta.Level}})
	m := &meta.PutMap{Epoch: 1, Acting: []meta.Home{{PG: chunk.PG(1), Servers: []dfs.NodeID{1, 2, 3}}}}
	for i, name := range []string{"a", "b", "c"} {
		m.Servers = append(m.Servers, dfs.Server{ID: dfs.NodeID(i + 1), Name: name, Addr: name + ":1", Weight: 1, State: dfs.ServerUp})
	}
	c.apply(meta.Command{Op: m})
	c.session = c.apply(meta.Command{Op: &meta.OpenSession{Nonce: 1}}).Session
	c.apply(c.next(&meta.Commit{Chunks: []meta.ChunkCommit{{Chunk: chunk, Committed: dfs.ChunkBytes, Servers: m.Acting[0].Servers}}}))
}

// report reports the times of the commands.
func (c *cutter) report() {
	if len(c.took) == 0 {
		return
	}
	slices.Sort(c.took)
	c.b.ReportMetric(float64(len(c.took)), "commands")
	c.b.ReportMetric(c.took[len(c.took)/2].Seconds()*1000, "median-ms")
	c.b.ReportMetric(c.took[len(c.took)*99/100].Seconds()*1000, "p99-ms")
	c.b.ReportMetric(c.took[len(c.took)-1].Seconds()*1000, "longest-ms")
}

// BenchmarkCommandsOnAMillionExtents reports the longest that one command holds up others, in a state with a snapshot.
// The garbage collector stretches other commands in each run. So with several runs, the last figure is of the commands alone.
func BenchmarkCommandsOnAMillionExtents(b *testing.B) {
	const extents, size, file, other = 1 << 20, 16 << 20, dfs.FirstIno, dfs.FirstIno + 1
	commit := func(list ...dfs.Extent) *meta.Commit {
		return &meta.Commit{Files: []meta.FileCommit{{Ino: file, Extents: list}}}
	}
	fill := func(c *cutter) {
		c.boot()
		c.apply(c.next(&meta.Create{Parent: dfs.RootIno, Name: "f", Ino: file}))
		c.apply(c.next(&meta.Create{Parent: dfs.RootIno, Name: "g", Ino: other}))
		list := make([]dfs.Extent, 4096)
		for from := 0; from < extents; from += len(list) {
			for i := range list {
				list[i] = dfs.Extent{Off: 16 * uint64(from+i), Len: 8, Chunk: chunk, Record: dfs.FirstRecord, RecordLen: 8}
			}
			c.apply(c.next(commit(list...)))
		}
		c.apply(meta.Command{Op: &meta.PutSnapshot{Name: "s"}})
		c.took = nil
	}
	for _, x := range []struct {
		name string
		do   func(c *cutter)
	}{
		{"truncate", func(c *cutter) { c.inSteps(&meta.SetAttr{Ino: file, Size: new(uint64(size / 2))}) }},
		{"empty", func(c *cutter) { c.inSteps(&meta.SetAttr{Ino: file, Size: new(uint64)}) }},
		{"punch", func(c *cutter) {
			c.inSteps(&meta.Fallocate{Ino: file, Mode: dfs.FallocPunchHole | dfs.FallocKeepSize, Len: size})
		}},
		{"copy", func(c *cutter) {
			for off := uint64(0); off < size-8; {
				op := &meta.CopyRange{From: file, FromOff: off, To: other, ToOff: off, Len: size}
				c.view(func(v meta.View) error { return v.Shorten(op) })
				off += c.apply(c.next(op)).Copied
			}
		}},
		{"overwrite", func(c *cutter) {
			for off := uint64(0); off < size; off += dfs.RecordBytes {
				e := dfs.Extent{Off: off, Len: dfs.RecordBytes, Chunk: chunk, Record: 1 << 20, RecordLen: dfs.RecordBytes}
				var cuts []uint64
				c.view(func(v meta.View) (err error) { cuts, err = query.Cuts(v, commit(e)); return err })
				for _, cut := range append(cuts, dfs.RecordBytes) {
					e.Len = uint32(cut) - e.Start
					c.apply(c.next(commit(e)))
					e.Off, e.Start = off+cut, uint32(cut)
				}
			}
		}},
		{"unlink", func(c *cutter) {
			c.apply(c.next(&meta.Unlink{Parent: dfs.RootIno, Name: "f"}))
			for c.apply(meta.Command{Op: &meta.Reap{Inodes: []dfs.Ino{file}, ExtentsMax: meta.StepMax}}).More {
			}
		}},
	} {
		b.Run(x.name, func(b *testing.B) {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			all, least := &cutter{b: b}, []time.Duration(nil)
			for b.Loop() {
				c := &cutter{b: b, s: mustOpen(b, b.TempDir())}
				fill(c)
				x.do(c)
				mustClose(b, c.s)
				if all.took = append(all.took, c.took...); least == nil {
					least = c.took
				}
				for i := range least {
					least[i] = min(least[i], c.took[i])
				}
			}
			all.report()
			b.ReportMetric(slices.Max(least).Seconds()*1000, "longest-in-each-run-ms")
		})
	}
}
