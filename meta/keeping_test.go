package meta_test

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"dfs"
	"dfs/internal/protocol/format"
	. "dfs/meta"
	"dfs/meta/history/purge"
	"dfs/meta/integrity/masterdir"
	"dfs/meta/query"
	"dfs/meta/row"
)

var keepingSeeds = flag.Uint64("keeping.seeds", 3, "random histories with snapshots, trash and quotas")

// history makes random changes. Each written byte has a number of its own, which stays when the byte moves.
type history struct {
	*bench
	t          *testing.T
	rng        *rand.Rand
	nextIno    dfs.Ino
	inodes     []dfs.Ino
	record     uint32
	bytes      map[uint32][]int // by record
	written    int
	copies     map[uint64]string // of the tree, by snapshot
	subvolumes *subvolumeModel   // nil: there are only snapshots of the whole file system
}

const (
	historyFile   = 64 // bytes
	historyRecord = 32
)

func newHistory(t *testing.T, seed uint64) *history {
	h := &history{t: t, rng: rand.New(rand.NewPCG(seed, 22)), nextIno: dfs.FirstIno, inodes: []dfs.Ino{dfs.RootIno}, bytes: map[uint32][]int{}, copies: map[uint64]string{}}
	h.bench = newBenchHash(t, func(name string) uint64 { return 1 + uint64(name[0])%3 }) // names share rows
	return h
}

func (h *history) ino() dfs.Ino { return h.inodes[h.rng.IntN(len(h.inodes))] }
func (h *history) name() string { return string(rune('a' + h.rng.IntN(5))) }

// of picks an inode of a type, if it finds one.
func (h *history) of(kind uint32) (ino dfs.Ino) {
	for range 20 {
		if a, err := h.view().GetAttr(h.ino()); err == nil && a.Type() == kind {
			return a.Ino
		}
	}
	return dfs.RootIno
}

func (h *history) masters(op Op) Reply {
	return h.apply(Command{Time: h.time(), Cred: dfs.Cred{Checked: true}, Op: op})
}

// commit puts a new record with these bytes into a file.
func (h *history) commit(f FileCommit, off uint64, content []int) {
	h.record += dfs.PageBytes
	h.bytes[h.record] = content
	f.Extents = []dfs.Extent{{Off: off, Len: uint32(len(content)), Chunk: testChunk(1), Record: h.record, RecordLen: uint32(len(content))}}
	h.try(&Commit{Files: []FileCommit{f}, Chunks: []ChunkCommit{{Chunk: testChunk(1), Committed: h.record + dfs.PageBytes, Servers: allThree()}}})
}

// content reads a file from an offset, some extents at a time.
func (h *history) content(v View, a *dfs.Attr, from uint64) []int {
	all := make([]int, a.Size)
	for off, more := from, true; more; {
		var list []dfs.Extent
		var err error
		if list, more, err = v.Extents(a.Ino, off, 3); err != nil {
			h.t.Fatal(err)
		}
		for _, e := range list {
			copy(all[e.Off:], h.bytes[e.Record][e.Start:e.Start+e.Len])
			off = e.End()
		}
	}
	return all[min(from, a.Size):]
}

// tree is all that programs see below a folder, except access times. Without identity it leaves out what a copy changes.
func (h *history) tree(v View, dir dfs.Ino, identity bool) string {
	var b strings.Builder
	list, err := v.ReadDir(dfs.Cred{}, dir, 0, 100, true)
	if err != nil {
		h.t.Fatal(err)
	}
	slices.SortFunc(list.Entries, func(a, b dfs.Entry) int { return strings.Compare(a.Name, b.Name) })
	for _, e := range list.Entries {
		if h.subvolumes.hides(&e.Attr) {
			continue
		}
		a, err := v.Lookup(dfs.Cred{}, dir, e.Name)
		if err != nil || a != e.Attr {
			h.t.Fatalf("%s: lookup %+v, %v; listing %+v", e.Name, a, err, e.Attr)
		}
		fmt.Fprintln(&b, e.Name, a.Mode, a.UID, a.Alloc, a.Mtime)
		if identity {
			fmt.Fprintln(&b, a.Ino, a.Nlink, a.Size, a.Ctime, a.Change)
		}
		names, _ := v.ListXattr(dfs.Cred{}, a.Ino)
		for _, name := range names {
			value, err := v.GetXattr(dfs.Cred{}, a.Ino, name)
			fmt.Fprintln(&b, name, value, err)
		}
		if a.IsDir() {
			fmt.Fprintf(&b, "{\n%s}\n", h.tree(v, a.Ino, identity))
		} else {
			fmt.Fprintln(&b, h.content(v, &a, 0), h.content(v, &a, historyFile/2))
		}
	}
	return b.String()
}

// program makes one change of a program.
func (h *history) program() {
	dir, file, off := h.of(dfs.TypeDir), h.of(dfs.TypeFile), h.rng.Uint64N(historyFile)
	switch h.rng.IntN(16) {
	case 0, 1, 2:
		op := &Create{Parent: dir, Name: h.name(), Ino: h.nextIno, Mode: []uint32{dfs.TypeFile, dfs.TypeFile, dfs.TypeDir}[h.rng.IntN(3)] | 0o755, Excl: true}
		if h.rng.IntN(8) == 0 {
			op.Name, op.Mode, op.Tmpfile, op.Excl = "", 0o600, true, false
		}
		if h.try(op).Errno == dfs.OK {
			h.inodes, h.nextIno = append(h.inodes, h.nextIno), h.nextIno+1
		}
	case 3, 4, 5:
		content := make([]int, 1+h.rng.IntN(historyRecord))
		for i := range content {
			h.written++
			content[i] = h.written
		}
		h.commit(FileCommit{Ino: file}, off, content)
	case 6:
		h.try(&SetAttr{Ino: file, Size: &off})
	case 7:
		h.try(&SetAttr{Ino: h.ino(), UID: new(h.rng.Uint32N(3)), GID: new(h.rng.Uint32N(3))})
	case 8:
		h.try(&Rename{Parent: dir, Name: h.name(), NewParent: h.of(dfs.TypeDir), NewName: h.name(), Flags: h.rng.Uint32N(3)})
	case 9:
		h.try(&Link{Ino: file, Parent: dir, Name: h.name()})
	case 10, 11:
		h.try(&Unlink{Parent: dir, Name: h.name()})
		h.try(&Rmdir{Parent: dir, Name: h.name()})
	case 12:
		h.try(&SetXattr{Ino: h.ino(), Name: "user." + strings.Repeat("a", 1+h.rng.IntN(3)), Value: []byte(h.name())})
		h.try(&RemoveXattr{Ino: h.ino(), Name: "user.aa"})
	case 13:
		h.try(&Fallocate{Ino: file, Mode: dfs.FallocPunchHole | dfs.FallocKeepSize, Off: off, Len: 9})
	case 14:
		h.grows(&CopyRange{From: h.hidden(h.of(dfs.TypeFile)), FromOff: h.rng.Uint64N(historyFile), To: file, ToOff: off, Len: 20})
	case 15:
		h.try(&Access{Inodes: []dfs.Ino{h.ino()}, Times: []dfs.Time{h.time()}})
	}
}

// hidden returns an inode in some snapshot, or as it is.
func (h *history) hidden(ino dfs.Ino) dfs.Ino {
	if s := h.snapshot(); s != 0 && h.rng.IntN(2) == 0 {
		return ino.In(h.slot(s))
	}
	return ino
}

func (h *history) slot(number uint64) dfs.Slot {
	s, _ := h.view().Snapshot(number)
	return s.Slot()
}

func (h *history) snapshot() uint64 {
	if len(h.copies) == 0 {
		return 0
	}
	return slices.Sorted(maps.Keys(h.copies))[h.rng.IntN(len(h.copies))]
}

// grows carries out a command, and compares what it adds to quotas with what Growth has said.
func (h *history) grows(op Op) {
	want, err := h.view().Growth([]Command{{Op: op}})
	before, _ := h.view().Quotas()
	if h.masters(op); err != nil {
		h.t.Fatal(err)
	}
	for _, q := range before {
		now, _ := h.view().Quota(q.ID)
		if got := now.Used.Minus(q.Used); !want[q.ID].Covers(got) {
			h.t.Fatalf("%T adds %+v to quota %v, and was said to add %+v", op, got, q.ID, want[q.ID])
		}
	}
}

// leader makes one change of the leader or of an admin.
func (h *history) leader() {
	v, dir := h.view(), h.of(dfs.TypeDir)
	switch h.rng.IntN(14) {
	case 0, 1:
		if h.subvolumes != nil {
			h.snapshotOfSubvolume()
			break
		}
		h.copies[h.own(&PutSnapshot{Name: fmt.Sprint(h.now)}).Token] = h.tree(v, dfs.RootIno, true)
	case 2:
		s := h.snapshot()
		h.own(&RemoveSnapshot{Number: s})
		delete(h.copies, s)
	case 3:
		h.own(&Sweep{})
	case 4, 5:
		for op := (&Reap{Inodes: []dfs.Ino{h.ino(), h.ino(), h.ino()}, ExtentsMax: 2}); h.own(op).More; {
			h.compare()
		}
	case 6:
		h.pack()
	case 7:
		if a, err := v.GetAttr(h.of(dfs.TypeFile)); err == nil && a.IsFile() && a.Size > 0 {
			off := h.rng.Uint64N(a.Size)
			was, _, _ := v.Extents(a.Ino, 0, 1000)
			content := h.content(v, &a, off)
			h.commit(FileCommit{Ino: a.Ino, Move: true, Was: was}, off, content[:1+h.rng.IntN(len(content))])
		}
	case 8:
		h.masters(&PutTrashRule{Ino: dir, Rule: TrashRule{Keep: h.rng.Int64N(3), All: h.rng.IntN(2) == 0}})
	case 9:
		h.own(&FreeTrash{Inodes: []dfs.Ino{h.ino(), h.ino()}})
		h.try(&Unlink{Parent: dir.In(dfs.SlotTrash), Name: h.name()})
		h.try(&Rmdir{Parent: dir.In(dfs.SlotTrash), Name: h.name()})
	case 10:
		if t, err := v.Trashed(h.ino()); err == nil {
			h.grows(&Untrash{Ino: t.Ino, Folder: t.Folder, Name: t.Name})
		}
		h.grows(&Rename{Parent: dir.In(dfs.SlotTrash), Name: h.name(), NewParent: h.of(dfs.TypeDir), NewName: h.name()})
	case 11:
		h.grows(&Recover{From: h.ino().In(h.slot(h.snapshot())), Folder: dir, Name: h.name()})
	case 12:
		id := QuotaID{Kind: QuotaKind(1 + h.rng.IntN(3)), Number: h.rng.Uint64N(3)}
		if id.Kind == FolderQuota {
			if id.Number = uint64(dir); h.masters(&PutSubvolume{Ino: dir}).Errno == dfs.OK {
				for !subvolumeStep(h.bench, dir, 100) {
				}
			}
		}
		op := &PutQuota{ID: id, Max: dfs.Use{Bytes: h.rng.Int64N(4)}}
		if level, _, _ := v.Level(); level >= 9 {
			if op.Soft.Files = h.rng.Int64N(2); id.Kind != FolderQuota && h.rng.IntN(2) == 0 {
				op.ID.Number = Everybody
			}
			h.own(&ReleaseTrashed{Inodes: []dfs.Ino{h.ino(), h.ino()}})
		}
		h.masters(op)
	case 13:
		ids, err := query.Uncounted(v)
		count, countErr := query.CountUse(v, ids, func(dfs.Ino) bool { return false }, func() error { return nil })
		if h.program(); err != nil || countErr != nil {
			h.t.Fatal(err, countErr)
		}
		for _, op := range count.Ops {
			h.own(op)
		}
	}
}

// compare fails unless each snapshot is as the tree was.
func (h *history) compare() {
	h.t.Helper()
	for s, want := range h.copies {
		if got := h.tree(h.view().At(s), h.subvolumes.top(s), true); got != want {
			h.t.Fatalf("snapshot %d has\n%s\nthe tree was\n%s", s, got, want)
		}
	}
	if h.check(); h.t.Failed() {
		h.t.FailNow()
	}
}

func (b *bench) sweep() {
	for b.own(&Sweep{}).More {
	}
}

// rows counts the rows of some kinds.
func (b *bench) rows(kinds ...byte) (n int) {
	b.table.rows.Ascend(func(r keyValue) bool {
		if slices.Contains(kinds, r.k[0]) {
			n++
		}
		return true
	})
	return n
}

func TestSnapshotsStayAsTheTreeWas(t *testing.T) {
	for seed := range 2 * *keepingSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHistory(t, seed)
			for step := range 500 {
				if step == [...]int{-1, 0, 150}[seed%3] { // never, in a new cluster, after an upgrade
					h.beginSubvolumes()
				}
				if h.rng.IntN(4) == 0 {
					h.leader()
				} else if h.subvolumes != nil && h.rng.IntN(5) == 0 {
					h.admin()
				} else {
					h.program()
				}
				if h.compare(); step%50 == 0 {
					h.memo = Memo{} // as after a restart
				}
			}
			for len(h.copies) > 0 {
				s := h.snapshot()
				h.own(&RemoveSnapshot{Number: s})
				delete(h.copies, s)
				h.sweep()
				h.compare()
			}
			h.sweep()
			if n := h.rows(row.KindOld, row.KindOldIndex, row.KindSnapshot, row.KindSubvolumeIndex, row.KindHistoryBytes) + h.subvolumeRowsLeft(); n > 0 {
				t.Errorf("%d rows are left without a snapshot", n)
			}
		})
	}
}

// spy notes the kinds of rows that commands read.
type spy struct {
	Table
	read map[byte]bool
}

func (s spy) Get(k []byte) ([]byte, error) { s.read[k[0]] = true; return s.Table.Get(k) }

func (s spy) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	s.read[lo[0]] = true
	return s.Table.Scan(lo, hi, fn)
}

func (s spy) Last(lo, hi []byte) (k, v []byte, err error) {
	s.read[lo[0]] = true
	return s.Table.Last(lo, hi)
}

func TestUnusedFeaturesCostNoRowAndNoRead(t *testing.T) {
	h := newHistory(t, 1)
	s := spy{h.table, map[byte]bool{}}
	for h.through = s; len(h.inodes) < 100; {
		h.program()
		h.own(&Reap{Inodes: []dfs.Ino{h.ino()}})
	}
	h.table.rows.Ascend(func(r keyValue) bool {
		s.read[r.k[0]] = true
		if row.KeptKind(r.k[0]) && r.v[0] != row.Version {
			t.Errorf("row %x has version %d", r.k, r.v[0])
		}
		if in, err := row.DecodeInode(0, r.v); r.k[0] == row.KindInode && (err != nil || in.LastIn != 0 || in.Trashed != 0) {
			t.Errorf("inode %x has new parts: %+v, %v", r.k, in, err)
		}
		return true
	})
	for kind := range s.read {
		if kind > row.KindJob {
			t.Errorf("commands use rows of kind %c", kind)
		}
	}
}

func TestNamedSnapshotsLeaveRoomForTheSchedule(t *testing.T) {
	b := newBench(t)
	for n := range uint64(SnapshotsMax) { // by commands this would read all earlier rows for each
		s := Snapshot{Number: n + 1, Name: fmt.Sprint(n), By: "root"}
		if err := b.table.Set(row.Key1(row.KindSnapshot, uint64(s.Slot())), s.Encode(nil)); err != nil {
			t.Fatal(err)
		}
	}
	if r := b.apply(Command{Op: &PutSnapshot{Name: "more", By: "root"}}); r.Errno != dfs.EMLINK {
		t.Errorf("one named snapshot too many: %v", r.Errno)
	}
	b.own(&PutSnapshot{Name: "@scheduled"})
}

func TestSnapshotWritesTwoRows(t *testing.T) {
	for _, files := range []int{10, 4000} {
		b := newBench(t)
		for i := range files {
			b.do(&Create{Parent: dfs.RootIno, Name: fmt.Sprint(i), Ino: dfs.FirstIno + dfs.Ino(i)})
		}
		before := b.table.sets
		first := b.own(&PutSnapshot{Name: "a", Nonce: 7})
		if n := b.table.sets - before; n != 2 {
			t.Errorf("a snapshot of %d files writes %d rows", files, n)
		}
		if again := b.own(&PutSnapshot{Name: "a", Nonce: 7}); again.Token != first.Token {
			t.Errorf("the retry gets snapshot %d, not %d", again.Token, first.Token)
		}
		for i := range files { // more old rows than a page, and than one Sweep looks at
			if i%3 > 0 {
				b.do(&Unlink{Parent: dfs.RootIno, Name: fmt.Sprint(i)})
			}
		}
		if list, err := b.view().At(first.Token).ReadDir(dfs.Cred{}, dfs.RootIno, 0, 2*files, true); err != nil || len(list.Entries) != files {
			t.Errorf("the snapshot has %d of %d files: %v", len(list.Entries), files, err)
		}
		b.own(&RemoveSnapshot{Number: first.Token})
		if b.sweep(); b.rows(row.KindOld, row.KindOldIndex) > 0 {
			t.Error("old rows are left")
		}
	}
}

func TestFileWithoutANameLeavesNoOldRow(t *testing.T) {
	h := newHistory(t, 1)
	h.do(&Create{Parent: dfs.RootIno, Name: "a", Ino: 16})
	h.do(&Create{Parent: dfs.RootIno, Ino: 17, Tmpfile: true})
	h.do(&Unlink{Parent: dfs.RootIno, Name: "a"})
	for round := range 3 {
		h.commit(FileCommit{Ino: 16}, 0, []int{1})
		h.commit(FileCommit{Ino: 17}, 0, []int{2})
		h.own(&PutSnapshot{Name: fmt.Sprint(round)})
	}
	h.own(&Reap{Inodes: []dfs.Ino{16, 17}})
	if h.check(); h.rows(row.KindOld) > 0 {
		t.Errorf("%d old rows", h.rows(row.KindOld))
	}
}

// large gives a file more extents than one command changes.
func (h *history) large(ino dfs.Ino) {
	for i := range uint64(CutMax + 100) {
		h.commit(FileCommit{Ino: ino}, 2*i, []int{1 + int(i)})
	}
}

func TestLargeFileIsTruncatedRecoveredAndPurged(t *testing.T) {
	h := newHistory(t, 1)
	h.do(&Create{Parent: dfs.RootIno, Name: "a", Ino: 16})
	h.do(&SetXattr{Ino: 16, Name: "user.a", Value: []byte("secret")})
	h.large(16)
	want, s := h.tree(h.view(), dfs.RootIno, false), h.own(&PutSnapshot{Name: "s"}).Token
	ghosts := h.do(&SetAttr{Ino: 16, Size: new(uint64)}).Orphaned
	h.do(&Unlink{Parent: dfs.RootIno, Name: "a"})
	for h.own(&Reap{Inodes: append(ghosts, 16)}).More {
	}
	old := dfs.Ino(16).In(row.SlotOf(s))
	r := h.own(&Recover{From: old, Folder: dfs.RootIno, Name: "a"})
	if !r.More || h.own(&Recover{From: old, Into: r.Attr.Ino}).More {
		t.Fatal("want two commands")
	}
	if h.tree(h.view(), dfs.RootIno, false) != want {
		t.Error("the copy differs")
	}
	h.own(&Purge{Ino: 16})
	if _, err := h.view().At(s).Lookup(dfs.Cred{}, dfs.RootIno, "a"); !errors.Is(err, dfs.ENOENT) || h.tree(h.view().At(s), dfs.RootIno, true) != "" {
		t.Errorf("the snapshot still has the file: %v", err)
	}
	h.do(&RemoveXattr{Ino: r.Attr.Ino, Name: "user.a"})
	h.sweep()
	if c, _, _ := h.view().Chunk(testChunk(1)); c.Live != CutMax+100 || bytes.Contains(h.table.dump(), []byte("secret")) {
		t.Errorf("%d live bytes, want those of the copy; or the xattr is left", c.Live)
	}
	h.check()
}

func TestPurgeLeavesTheFileOfToday(t *testing.T) {
	h := newHistory(t, 1)
	h.do(&Create{Parent: dfs.RootIno, Name: "a", Ino: 16})
	h.commit(FileCommit{Ino: 16}, 0, []int{1, 2})
	before := h.own(&PutSnapshot{Name: "before"}).Token
	h.commit(FileCommit{Ino: 16}, 0, []int{3})
	h.own(&Purge{Ino: 16})
	h.copies[before] = ""
	h.copies[h.own(&PutSnapshot{Name: "after"}).Token] = h.tree(h.view(), dfs.RootIno, true)
	h.commit(FileCommit{Ino: 16}, 0, []int{4, 5})
	h.sweep()
	h.compare()
}

func TestCheckOfAPurgeReadsALinkedFileOnce(t *testing.T) {
	h := newHistory(t, 1)
	h.do(&Create{Parent: dfs.RootIno, Name: "a", Ino: 16})
	for i := range 20 {
		h.do(&Link{Ino: 16, Parent: dfs.RootIno, Name: fmt.Sprint(i)})
	}
	s := h.own(&PutSnapshot{Name: "s"}).Token
	for _, want := range []bool{true, false} {
		reads := 0
		if has, err := purge.HasFiles(h.view().At(s), dfs.RootIno, func() error { reads++; return nil }); has != want || err != nil || reads > 2 {
			t.Errorf("got %v, %v after %d reads; want %v", has, err, reads, want)
		}
		h.own(&Purge{Ino: 16})
	}
}

// A restore empties such a folder, which gives it a new ctime, but keeps it for a subfolder with its own schedule.
func TestCheckOfARestoreNamesAFolderInThePlaceOfAFile(t *testing.T) {
	b := newBench(t)
	b.do(&Create{Parent: dfs.RootIno, Name: "a", Ino: 16})
	s := b.own(&PutSnapshot{Name: "s"}).Token
	b.do(&Unlink{Parent: dfs.RootIno, Name: "a"})
	b.do(&Create{Parent: dfs.RootIno, Name: "a", Ino: 17, Mode: dfs.TypeDir | 0o755})
	if err := query.CheckRestore(b.view(), s, Target{Folder: dfs.RootIno, Top: "/"}, dfs.Time{}, nil, t.Context().Err); !strings.Contains(fmt.Sprint(err), "/a") {
		t.Errorf("got %v", err)
	}
}

func TestOldFolderHasNoMoreRightsThanToday(t *testing.T) {
	b := newBench(t)
	b.do(&Create{Parent: dfs.RootIno, Name: "d", Ino: 16, Mode: dfs.TypeDir | 0o755})
	b.do(&Create{Parent: 16, Name: "program", Ino: 17, Mode: 0o4755})
	slot := row.SlotOf(b.own(&PutSnapshot{Name: "s"}).Token)
	mode := func(ino dfs.Ino, want uint32) {
		t.Helper()
		if a, err := b.view().GetAttr(ino.In(slot)); err != nil || a.Mode&ModePerm != want {
			t.Errorf("mode %o, want %o: %v", a.Mode&ModePerm, want, err)
		}
	}
	mode(16, 0o755)
	mode(17, 0o755)
	b.do(&SetAttr{Ino: 16, Mode: new(uint32(0o770))})
	mode(16, 0o750)
	if _, err := b.view().Lookup(dfs.Cred{UID: 5, GID: 5}, dfs.Ino(16).In(slot), "program"); !errors.Is(err, dfs.EACCES) {
		t.Errorf("a stranger's lookup: %v", err)
	}
	b.do(&SetAttr{Ino: 16, GID: new(uint32(9))})
	mode(16, 0)
}

func TestTrashHasEachVersionOfAName(t *testing.T) {
	b := newBench(t)
	b.own(&PutTrashRule{Ino: dfs.RootIno, Rule: TrashRule{Keep: 100}})
	long, trash := strings.Repeat("n", dfs.NameMax), dfs.RootIno.In(dfs.SlotTrash)
	for i, age := range []int64{dfs.TrashAge, dfs.TrashAge, 1, dfs.TrashAge} {
		b.do(&Create{Parent: dfs.RootIno, Name: long, Ino: 16 + dfs.Ino(i), Mode: 0o644})
		b.now += age
		b.do(&Unlink{Parent: dfs.RootIno, Name: long})
	}
	list, err := b.view().ReadDir(dfs.Cred{}, trash, 0, 10, true)
	if err != nil || len(list.Entries) != 3 || list.Entries[2].Name != long || list.Entries[2].Ino.Real() != 19 {
		t.Fatalf("want the three old files, and the last under its name: %+v, %v", list, err)
	}
	for _, e := range list.Entries {
		if a, err := b.view().Lookup(dfs.Cred{}, trash, e.Name); err != nil || a.Ino != e.Ino || a.Nlink != 1 || len(e.Name) > dfs.NameMax {
			t.Errorf("%s: %+v, %v", e.Name, a, err)
		}
	}
	b.cred = dfs.Cred{UID: 5}
	for _, op := range []Op{&Unlink{Parent: trash, Name: long}, &Rename{Parent: trash, Name: long, NewParent: dfs.RootIno, NewName: "x"}} {
		if got := b.try(op).Errno; got != dfs.EACCES && got != dfs.EPERM {
			t.Errorf("%T of a stranger: %v", op, got)
		}
	}
	b.check()
}

func TestRestoredBackupSkipsNumbersOfSnapshotsAndRaisesNoLevel(t *testing.T) {
	b := newBench(t)
	first := b.own(&PutSnapshot{Name: "a"}).Token
	if err := masterdir.RenewRestored(b.table, b.time(), b.time(), "v"); err != nil {
		t.Fatal(err)
	}
	b.memo = Memo{}
	if next := b.own(&PutSnapshot{Name: "b"}).Token; next <= first+dfs.RestoreJump {
		t.Errorf("snapshot %d after %d", next, first)
	}
	if level, _, _ := b.view().Level(); level != BaseLevel {
		t.Errorf("level %d", level)
	}
	b.check()
}

func TestOneSweepTakesManyPurgedFiles(t *testing.T) {
	h := newHistory(t, 1)
	h.own(&SetLevel{Level: format.BatchedPurges})
	const first, files = 16, 50
	for ino := dfs.Ino(first); ino < first+files; ino++ {
		h.do(&Create{Parent: dfs.RootIno, Name: fmt.Sprint(ino), Ino: ino})
		h.do(&SetXattr{Ino: ino, Name: "user.a", Value: []byte("secret")})
	}
	h.own(&PutSnapshot{Name: "s"})
	for ino := dfs.Ino(first); ino < first+files; ino++ {
		h.do(&RemoveXattr{Ino: ino, Name: "user.a"})
		h.own(&Purge{Ino: ino})
	}
	left := func() int { return bytes.Count(h.table.dump(), []byte("secret")) }
	before := left()
	if h.own(&Sweep{}); before != files || left() != 0 {
		t.Errorf("one sweep leaves the rows of %d of %d files", left(), before)
	}
}
