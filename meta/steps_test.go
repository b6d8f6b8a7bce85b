package meta_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"

	"dfs"
	. "dfs/meta"
	"dfs/meta/query"
)

var stepsExtents = flag.Int("steps.extents", 20_000, "extents of the file that TestNoStepTouchesManyRows cuts")

// touching counts the rows that commands read and write.
type touching struct {
	Table
	rows int
}

func (t *touching) Get(k []byte) ([]byte, error) { t.rows++; return t.Table.Get(k) }
func (t *touching) Set(k, v []byte) error        { t.rows++; return t.Table.Set(k, v) }
func (t *touching) Delete(k []byte) error        { t.rows++; return t.Table.Delete(k) }
func (t *touching) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return t.Table.Scan(lo, hi, func(k, v []byte) (bool, error) { t.rows++; return fn(k, v) })
}

const sieve, sieveCopy = dfs.Ino(16), dfs.Ino(17)

// newSieve returns a file system with a file that has 8 bytes at each 16th offset, and an empty one.
func newSieve(t *testing.T, extents int) *bench {
	b := newBench(t)
	b.do(&Create{Parent: 1, Name: "f", Ino: sieve, Mode: dfs.TypeFile | 0o644})
	b.do(&Create{Parent: 1, Name: "g", Ino: sieveCopy, Mode: dfs.TypeFile | 0o644})
	f := FileCommit{Ino: sieve}
	for i := range uint64(extents) {
		f.Extents = append(f.Extents, dfs.Extent{Off: 16 * i, Len: 8, Chunk: testChunk(1), Record: FirstRecord, RecordLen: 8})
	}
	b.do(&Commit{Chunks: []ChunkCommit{{Chunk: testChunk(1), Committed: 16 << 20, Servers: allThree()}}, Files: []FileCommit{f}})
	return b
}

// fork returns a copy of the file system.
func (b *bench) fork(t *testing.T) *bench {
	c := *b
	c.t, c.table, c.memo = t, &memTable{rows: b.table.rows.Clone()}, Memo{}
	return &c
}

func (b *bench) next(op Op) *Command {
	return &Command{Session: b.session, Seq: b.seq + 1, Acked: b.seq + 1, Time: b.time(), Cred: b.cred, Op: op}
}

// inSteps carries out a command as the leader does, and calls after behind each part.
func (b *bench) inSteps(op Op, after func()) {
	b.t.Helper()
	steps, last, err := b.view().Steps(b.next(op))
	if err != nil {
		b.t.Fatalf("%v", err)
	}
	for _, step := range steps {
		if r := b.apply(step); r.Errno != dfs.OK || r.More {
			b.t.Fatalf("step %+v: %+v", step.Op, r)
		}
		op = last
		after()
	}
	b.do(op)
	after()
}

// TestNoStepTouchesManyRows has the same bound for a file of any number of extents.
func TestNoStepTouchesManyRows(t *testing.T) {
	n := uint64(*stepsExtents)
	size, all := 16*n-8, newSieve(t, int(n))
	truncate := func(to uint64) func(*bench, func()) {
		return func(b *bench, after func()) { b.inSteps(&SetAttr{Ino: sieve, Size: &to}, after) }
	}
	fallocate := func(mode uint32, off, end uint64) func(*bench, func()) {
		return func(b *bench, after func()) {
			b.inSteps(&Fallocate{Ino: sieve, Mode: mode, Off: off, Len: end - off}, after)
		}
	}
	for _, c := range []struct {
		name        string
		do          func(b *bench, after func())
		ino         dfs.Ino
		size, alloc uint64
	}{
		{"truncate", truncate(20), sieve, 20, 12},
		{"truncate at level 8", func(b *bench, after func()) {
			b.own(&SetLevel{Level: 8})
			b.do(&SetAttr{Ino: sieve, Size: new(uint64(20))})
			after()
		}, sieve, 20, 12},
		{"truncate to 0", truncate(0), sieve, 0, 0},
		{"truncate to 0 without an orphan", func(b *bench, after func()) { truncate(16*CutMax)(b, after); truncate(0)(b, after) }, sieve, 0, 0},
		{"punch", fallocate(dfs.FallocPunchHole|dfs.FallocKeepSize, 4, size-4), sieve, size, 8},
		{"zero", fallocate(dfs.FallocZeroRange, 4, 2*size), sieve, 2 * size, 4},
		{"copy", func(b *bench, after func()) {
			for off := uint64(0); off < size; after() {
				op := &CopyRange{From: sieve, FromOff: off, To: sieveCopy, ToOff: off, Len: size}
				if err := b.view().Shorten(op); err != nil {
					b.t.Fatalf("%v", err)
				}
				off += b.do(op).Copied
			}
		}, sieveCopy, size, 8 * n},
		{"copy a hole over it", func(b *bench, after func()) {
			b.do(&SetAttr{Ino: sieveCopy, Size: &size})
			for off := uint64(0); off < size; after() {
				op := &CopyRange{From: sieveCopy, FromOff: off, To: sieve, ToOff: off, Len: size}
				if err := b.view().Shorten(op); err != nil {
					b.t.Fatalf("%v", err)
				}
				off += b.do(op).Copied
			}
		}, sieve, size, 0},
		{"overwrite", func(b *bench, after func()) {
			for off := uint64(0); off < size; off += dfs.RecordBytes {
				e := dfs.Extent{Off: off, Len: uint32(min(size-off, dfs.RecordBytes)), Chunk: testChunk(1), Record: 1 << 20, RecordLen: dfs.RecordBytes}
				commit := func(e dfs.Extent) *Commit {
					return &Commit{Files: []FileCommit{{Ino: sieve, Extents: []dfs.Extent{e}}}}
				}
				cuts, err := query.Cuts(b.view(), commit(e))
				if err != nil {
					b.t.Fatalf("%v", err)
				}
				from := off
				for _, cut := range append(cuts, uint64(e.Len)) {
					b.do(commit(Head(Tail(e, from), off+cut)))
					from = off + cut
					after()
				}
			}
		}, sieve, size, size},
		{"unlink", func(b *bench, after func()) {
			b.do(&Unlink{Parent: 1, Name: "f"})
			for more := true; more; after() {
				more = b.own(&Reap{Inodes: []dfs.Ino{sieve}, ExtentsMax: StepMax}).More
			}
		}, sieveCopy, 0, 0},
	} {
		for _, snapshot := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, snapshot %v", c.name, snapshot), func(t *testing.T) {
				b := all.fork(t)
				if snapshot {
					b.own(&PutSnapshot{Name: "s", By: "test"})
				}
				counted, most := &touching{Table: b.table}, 0
				b.through = counted
				c.do(b, func() { most, counted.rows = max(most, counted.rows), 0 })
				if bound := CutMax + 64; most > bound { // a truncation that sheds counts that many rows, and changes none of them
					t.Errorf("one command has touched %d rows, want at most %d", most, bound)
				}
				if most > 8*StepMax && c.name != "truncate to 0" && c.name != "truncate at level 8" {
					t.Errorf("one command has touched %d rows, want at most %d", most, 8*StepMax)
				}
				if a, err := b.view().GetAttr(c.ino); err != nil || a.Size != c.size || a.Alloc != c.alloc {
					t.Errorf("size %d with %d bytes, want %d with %d: %v", a.Size, a.Alloc, c.size, c.alloc, err)
				}
				if snapshot {
					old, _, err := b.view().At(b.memo.Newest()).Extents(sieve, 0, int(n)+1)
					if err != nil || len(old) != int(n) || old[1].Len != 8 {
						t.Errorf("the snapshot has %d extents: %v", len(old), err)
					}
				}
				b.check()
			})
		}
	}
}

// A step has no sequence number, so the state cannot refuse it. There must be none for a command that the state would not carry out.
func TestRefusedOrAnsweredCommandHasNoSteps(t *testing.T) {
	b := newSieve(t, 4*StepMax)
	size := uint64(1)
	truncate := &SetAttr{Ino: sieve, Size: &size}
	steps := func(c *Command) int {
		t.Helper()
		list, _, err := b.view().Steps(c)
		if err != nil {
			t.Fatal(err)
		}
		return len(list)
	}
	answered := b.next(truncate)
	if steps(answered) == 0 {
		t.Fatal("no steps")
	}
	b.do(&GrantIDs{})
	stranger, gone, readOnly := b.next(truncate), b.next(truncate), b.next(truncate)
	stranger.Cred, gone.Session = dfs.Cred{UID: 7}, 999
	readOnly.Session = b.own(&OpenSession{Nonce: 5, Restrict: dfs.ReadOnly}).Session
	for name, c := range map[string]*Command{
		"answered": answered, "without permission": stranger, "of no session": gone, "read-only": readOnly,
		"unknown mode": b.next(&Fallocate{Ino: sieve, Mode: dfs.FallocPunchHole, Len: 1 << 20}),
		"no hole":      b.next(&Fallocate{Ino: sieve, Len: 1 << 20}),
	} {
		if n := steps(c); n > 0 {
			t.Errorf("%s: %d steps", name, n)
		}
	}
	b.do(&GrantIDs{})
	if n := steps(answered); n > 0 {
		t.Errorf("acknowledged: %d steps", n)
	}
	if r := b.try(StaleCommit()); !r.StaleMap || r.Errno != dfs.OK {
		t.Errorf("StaleCommit: %+v", r)
	}
}

// A master that has just started has no reapMark, and must free the same extents.
func TestReapFreesTheSameWithoutItsMark(t *testing.T) {
	b := newSieve(t, 10)
	b.do(&Unlink{Parent: 1, Name: "f"})
	b.own(&Reap{Inodes: []dfs.Ino{sieve}, ExtentsMax: 4})
	b.do(&Commit{Files: []FileCommit{{Ino: sieve, Extents: []dfs.Extent{{Len: 8, Chunk: testChunk(1), Record: FirstRecord, RecordLen: 8}}}}})
	started := b.fork(t)
	for range 3 {
		b.own(&Reap{Inodes: []dfs.Ino{sieve}, ExtentsMax: 3})
		started.own(&Reap{Inodes: []dfs.Ino{sieve}, ExtentsMax: 3})
		if started.memo = (Memo{}); !slices.Equal(b.table.dump(), started.table.dump()) {
			t.Fatal("the rows differ")
		}
	}
}
