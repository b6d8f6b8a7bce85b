package meta_test

import (
	"fmt"
	"slices"
	"testing"

	"dfs"
	. "dfs/meta"
	"dfs/meta/query"
	"dfs/meta/row"
)

// limited is a bench of the present level, with a clock that tests move.
type limited struct {
	*history
	t *testing.T
}

func newLimited(t *testing.T) limited {
	h := newHistory(t, 1)
	h.own(&SetLevel{Level: Level})
	return limited{h, t}
}

func (b limited) make(parent dfs.Ino, name string, mode uint32) dfs.Ino {
	b.t.Helper()
	b.nextIno++
	b.do(&Create{Parent: parent, Name: name, Ino: b.nextIno, Mode: mode | 0o777})
	return b.nextIno
}

func (b limited) file(parent dfs.Ino, name string, size int) dfs.Ino {
	b.t.Helper()
	ino := b.make(parent, name, dfs.TypeFile)
	b.commit(FileCommit{Ino: ino, SizeMin: uint64(size)}, 0, make([]int, size))
	return ino
}

// set sets limits as the leader does, and returns how many rows of inodes and subvolumes it has read.
func (b limited) set(op *PutQuota) (linked query.Linked, read int) {
	b.t.Helper()
	counter := &readCounter{Table: b.table}
	b.through = counter
	defer func() { b.through = nil }()
	if folder := dfs.Ino(op.ID.Number); op.ID.Kind == FolderQuota && folder != dfs.RootIno {
		for b.own(&PutSubvolume{Ino: folder}); !subvolumeStep(b.bench, folder, 100); {
		}
	}
	b.own(op)
	count, err := query.CountUse(View{Rows: counter, Hash: b.hash}, []QuotaID{op.ID}, func(dfs.Ino) bool { return false }, func() error { return nil })
	if err != nil {
		b.t.Fatal(err)
	}
	for _, op := range count.Ops {
		b.own(op)
	}
	return count.Linked[op.ID], counter.rows
}

func (b limited) quota(id QuotaID) *Quota {
	b.t.Helper()
	q, err := b.view().Quota(id)
	if err != nil {
		b.t.Fatal(err)
	}
	return q
}

func (b limited) uses(id QuotaID, want dfs.Use) {
	b.t.Helper()
	if q := b.quota(id); q == nil || !q.Counted || q.Used != want {
		b.t.Errorf("quota %+v, want a use of %+v", q, want)
	}
	b.check()
}

// readCounter counts the rows that scans pass.
type readCounter struct {
	Table
	rows int
}

func (c *readCounter) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return c.Table.Scan(lo, hi, func(k, v []byte) (bool, error) { c.rows++; return fn(k, v) })
}

func folderQuota(ino dfs.Ino) QuotaID { return QuotaID{Kind: FolderQuota, Number: uint64(ino)} }

func TestNewQuotaReadsOnlyItsTree(t *testing.T) {
	b := newLimited(t)
	var reads []int
	for i := range 200 {
		_, read := b.set(&PutQuota{ID: folderQuota(b.make(dfs.RootIno, fmt.Sprint("v", i), dfs.TypeDir)), Max: dfs.Use{Files: 9}})
		reads = append(reads, read)
	}
	if most := slices.Max(reads); most > 0 {
		t.Errorf("a quota on an empty folder scans %d rows", most)
	}
	top := b.make(dfs.RootIno, "top", dfs.TypeDir)
	b.file(b.make(top, "sub", dfs.TypeDir), "f", 10)
	b.set(&PutQuota{ID: folderQuota(top), Max: dfs.Use{Files: 9}})
	b.file(top, "open", 5)
	b.do(&Unlink{Parent: top, Name: "open"})
	b.own(&PutQuota{ID: folderQuota(top)})
	if _, read := b.set(&PutQuota{ID: folderQuota(top), Max: dfs.Use{Files: 9}}); read > 5 {
		t.Errorf("a quota on two names and an orphan scans %d rows", read)
	}
	b.uses(folderQuota(top), dfs.Use{Bytes: 15, Files: 4})
}

func TestHardLinksFromBeforeAQuotaAreNamedAndCanBeRenamed(t *testing.T) {
	b := newLimited(t)
	one, two, free := b.make(dfs.RootIno, "one", dfs.TypeDir), b.make(dfs.RootIno, "two", dfs.TypeDir), b.make(dfs.RootIno, "free", dfs.TypeDir)
	file := b.file(one, "f", 13)
	b.do(&Link{Ino: file, Parent: two, Name: "g"})
	b.do(&Link{Ino: file, Parent: free, Name: "g"})
	b.do(&Link{Ino: b.file(one, "inner", 2), Parent: one, Name: "again"})
	most := dfs.Use{Bytes: 40}
	if l, _ := b.set(&PutQuota{ID: folderQuota(one), Max: most}); l.Files != 1 || l.Uncounted != 0 || l.Paths[0] != "f" {
		t.Errorf("the first folder: %+v", l)
	}
	if l, _ := b.set(&PutQuota{ID: folderQuota(two), Max: most}); l.Files != 1 || l.Uncounted != 1 || l.Paths[0] != "g" {
		t.Errorf("the second folder: %+v", l)
	}
	for _, dir := range []dfs.Ino{two, free} {
		sub := b.make(dir, "sub", dfs.TypeDir)
		b.do(&Rename{Parent: dir, Name: "g", NewParent: sub, NewName: "g"})
		if got := b.try(&Rename{Parent: sub, Name: "g", NewParent: two + free - dir, NewName: "x"}).Errno; got != dfs.EXDEV {
			t.Errorf("a rename over the border: %v", got)
		}
	}
	// The file counts for a folder in which it has no name.
	b.do(&Unlink{Parent: one, Name: "f"})
	b.own(&PutQuota{ID: folderQuota(one)})
	b.set(&PutQuota{ID: folderQuota(one), Max: most})
	b.uses(folderQuota(one), dfs.Use{Bytes: 15, Files: 3})
}

func TestDefaultQuotaCountsEachUser(t *testing.T) {
	b := newLimited(t)
	user := func(uid uint64) QuotaID { return QuotaID{Kind: UserQuota, Number: uid} }
	as := func(uid uint32, name string, size int) {
		b.cred = dfs.Cred{UID: uid, Checked: true}
		b.file(dfs.RootIno, name, size)
	}
	as(5, "before", 7)
	as(6, "own", 3)
	b.set(&PutQuota{ID: user(6), Max: dfs.Use{Bytes: 99}})
	b.set(&PutQuota{ID: user(Everybody), Max: dfs.Use{Bytes: 20}, Soft: dfs.Use{Bytes: 5}, Grace: 100})
	as(7, "after", 4)
	b.uses(user(5), dfs.Use{Bytes: 7, Files: 1})
	b.uses(user(7), dfs.Use{Bytes: 4, Files: 1})
	rooms := func(want ...int64) {
		t.Helper()
		for i, room := range want {
			if got := b.quota(user(5 + uint64(i))).Room(b.time()).Bytes; got != room {
				t.Errorf("user %d has room for %d bytes, want %d", 5+i, got, room)
			}
		}
	}
	rooms(13, 96, 16, 20)
	b.now += 100
	b.memo = Memo{}
	rooms(-2, 96, 16, 20)
	b.own(&PutQuota{ID: user(6)})
	b.set(&PutQuota{ID: user(Everybody), Max: dfs.Use{Bytes: 30}})
	rooms(23, 27, 26, 30)
	if q := b.quota(user(0)); q != nil {
		t.Errorf("root has %+v", q)
	}
	b.do(&Unlink{Parent: dfs.RootIno, Name: "after"})
	b.own(&Reap{Inodes: []dfs.Ino{b.nextIno}})
	if n := b.rows(row.KindQuota); n != 3 {
		t.Errorf("%d rows for a default quota and two users with files", n)
	}
	b.own(&PutQuota{ID: user(Everybody)})
	if as(5, "later", 1); b.rows(row.KindQuota) != 0 {
		t.Error("rows are left without a quota")
	}
}

func TestFileThatReplacesAnOldOneInheritsItsAge(t *testing.T) {
	b := newLimited(t)
	b.own(&PutTrashRule{Ino: dfs.RootIno, Rule: TrashRule{Keep: 1000}})
	const dir = dfs.RootIno
	rename := func(from, to string) { b.do(&Rename{Parent: dir, Name: from, NewParent: dir, NewName: to}) }
	unlink := func(name string) { b.do(&Unlink{Parent: dir, Name: name}) }
	for name, save := range map[string]func(name string) dfs.Ino{
		"sed": func(name string) dfs.Ino { defer rename("tmp", name); return b.file(dir, "tmp", 1) },
		"git": func(name string) dfs.Ino { unlink(name); return b.file(dir, name, 1) },
		"vim": func(name string) dfs.Ino {
			rename(name, name+"~")
			defer unlink(name + "~")
			return b.file(dir, name, 1)
		},
		"move": func(name string) dfs.Ino {
			unlink(name)
			b.now += 10
			ino := b.file(dir, name, 1)
			b.do(&SetAttr{Ino: ino, Mtime: &dfs.Time{Sec: 1}})
			return ino
		},
	} {
		b.file(dir, name, 1)
		b.now += dfs.TrashAge
		save(name)
		last := save(name)
		unlink(name)
		if got, err := b.view().TrashedAs(dir, name); got.Ino != last {
			t.Errorf("%s: the trash has inode %d, want %d: %v", name, got.Ino, last, err)
		}
		b.now += 10
		young := b.file(dir, name, 1)
		unlink(name)
		if _, err := b.view().Trashed(young); err == nil {
			t.Errorf("%s: the trash takes a young file that has replaced none", name)
		}
	}
	b.check()
}

func TestQuotasCountRandomHistories(t *testing.T) {
	for seed := range *keepingSeeds {
		h := newHistory(t, 100+seed)
		h.own(&SetLevel{Level: Level})
		h.own(&PutTrashRule{Ino: dfs.RootIno, Rule: TrashRule{Keep: 5, All: true}})
		for step := range 400 {
			if h.cred = (dfs.Cred{UID: h.rng.Uint32N(3), GID: h.rng.Uint32N(3), Checked: true}); h.rng.IntN(2) == 0 {
				h.leader()
			} else {
				h.program()
			}
			if h.check(); t.Failed() {
				t.Fatalf("seed %d, step %d", seed, step)
			}
			if step%50 == 0 {
				h.memo = Memo{}
			}
		}
	}
}
