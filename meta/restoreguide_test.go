package meta_test

import (
	"fmt"
	"reflect"
	"testing"

	"dfs"
	"dfs/internal/protocol/format"
	. "dfs/meta"
	"dfs/meta/history/delta"
	"dfs/meta/history/exposure"
	"dfs/meta/query"
	"dfs/meta/row"
)

// restoreReads is all that a restore reads of a folder, besides its own walk.
type restoreReads struct {
	Plan    query.Plan
	Witness *exposure.Witness
	Changes []query.Difference
	Errors  string
}

// readRestore also returns the guide of the plan.
func (h *history) readRestore(v View, top dfs.Ino, snapshot uint64, scout query.Scout) (r restoreReads, guide query.Guide) {
	stop := h.t.Context().Err
	at, err := v.TargetOf(top, "")
	if err != nil {
		return r, nil
	}
	var planErr, witnessErr, changesErr error
	r.Plan, planErr = query.PlanRestore(v, snapshot, at, scout, stop)
	guide, r.Plan.Guide = r.Plan.Guide, nil
	if old, err := v.Then(snapshot, at); err == nil {
		newcomer := exposure.AudienceOf([]exposure.Way{{Kind: exposure.Token, Path: at.Path(), Newer: true}})
		r.Witness, witnessErr = query.Witness(v, snapshot, at, newcomer, guide, stop)
		now, _ := v.GetAttr(top) // TargetOf has found it
		changesErr = query.Changes(v.At(snapshot), v, query.Difference{Old: &old, New: &now}, scout, stop, func(d query.Difference) error {
			r.Changes = append(r.Changes, d)
			return nil
		})
	}
	r.Errors = fmt.Sprint(planErr, witnessErr, changesErr, query.CheckRestore(v, snapshot, at, dfs.Time{Sec: 1 << 40}, scout, stop))
	return r, guide
}

// checkRestore wants the same with a guide as without, and reports whether there was one.
func (h *history) checkRestore(top dfs.Ino, snapshot uint64) bool {
	v := h.view()
	got, guide := h.readRestore(v, top, snapshot, delta.Hints(v, snapshot, 0))
	if want, _ := h.readRestore(v, top, snapshot, nil); !reflect.DeepEqual(got, want) {
		h.t.Fatalf("restore of %d from %d:\ngot  %+v\nwant %+v", top, snapshot, got, want)
	}
	if guide == nil {
		return false
	}
	then := v.At(snapshot)
	dir, err := then.GetAttr(top)
	h.must(err)
	all := uint64(0)
	h.must(query.Tree(then, top, func(dfs.Ino, bool) error { all++; return nil }))
	if got := 1 + h.namesByGuide(then, guide, &dir); got != all {
		h.t.Fatalf("the guide of %d in %d lists and skips %d names of %d", top, snapshot, got, all)
	}
	return true
}

// namesByGuide counts the names below a folder as the walk of a restore does.
func (h *history) namesByGuide(v View, guide query.Guide, dir *dfs.Attr) (names uint64) {
	var listed, entered uint64
	for cookie, end := uint64(0), false; !end; {
		l, err := guide.ReadDir(v, dir.Ino, cookie, 2)
		h.must(err)
		for _, e := range l.Entries {
			if cookie, listed = e.Cookie, listed+1; e.Attr.IsDir() {
				names, entered = names+h.namesByGuide(v, guide, &e.Attr), entered+1
			}
		}
		end = l.End
	}
	skipped, err := guide.Skips(v, dir, listed, entered, h.t.Context().Err)
	h.must(err)
	return names + listed + skipped
}

// searchedRows counts the searches of a view. Each costs as much as dozens of rows in order.
type searchedRows struct {
	Reader
	searches *int
}

func (s searchedRows) Get(k []byte) ([]byte, error) {
	*s.searches++
	return s.Reader.Get(k)
}

func (s searchedRows) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	*s.searches++
	return s.Reader.Scan(lo, hi, fn)
}

// wideTree makes a folder with 10 subfolders that have so many files each.
func wideTree(t *testing.T, files int) (h *history, top dfs.Ino, folders []dfs.Ino) {
	h = newHistory(t, 1)
	h.bench = newBenchHash(t, row.HashName)
	h.own(&SetLevel{Level: format.Backlinks, Program: "v"})
	var numbers Range
	create := func(dir dfs.Ino, name int, mode uint32) dfs.Ino {
		if numbers.Len() == 0 {
			numbers = h.do(&GrantIDs{Inodes: true}).Inodes
		}
		numbers.From++
		return h.do(&Create{Parent: dir, Name: fmt.Sprint(name), Ino: dfs.Ino(numbers.From - 1), Mode: mode | 0o755}).Attr.Ino
	}
	top = create(dfs.RootIno, 0, dfs.TypeDir)
	for i := range 10 {
		folders = append(folders, create(top, i, dfs.TypeDir))
		for name := range files {
			create(folders[i], name, dfs.TypeFile)
		}
	}
	return h, top, folders
}

func TestCostOfARestoreFollowsTheChange(t *testing.T) {
	cost := func(files, removed int) (rows int) {
		h, top, folders := wideTree(t, files)
		snapshot := h.own(&PutSnapshot{Name: "s", By: "admin"}).Token
		for name := range removed {
			h.do(&Unlink{Parent: folders[name%2], Name: fmt.Sprint(name / 2)})
		}
		v := h.view()
		v.Rows = countedRows{v.Rows, &rows}
		r, guide := h.readRestore(v, top, snapshot, delta.Hints(v, snapshot, 0))
		dir, err := v.At(snapshot).GetAttr(top)
		h.must(err)
		if names := h.namesByGuide(v.At(snapshot), guide, &dir); len(r.Changes) != removed || int(names) != 10+10*files {
			t.Errorf("%d changes among %d names", len(r.Changes), names)
		}
		t.Logf("%d of %d files: %d rows", removed, 10*files, rows)
		return rows
	}
	small, large, more := cost(100, 20), cost(400, 20), cost(400, 400)
	if large > small*11/10 || more > 20*large {
		t.Fail()
	}
}

func TestPlanOfARenamedFolderKnowsItsUnchangedHardLinks(t *testing.T) {
	h, top, folders := wideTree(t, 1)
	file, err := h.view().Lookup(dfs.Cred{}, folders[0], "0")
	h.must(err)
	h.do(&Link{Ino: file.Ino, Parent: folders[1], Name: "link"})
	snapshot := h.own(&PutSnapshot{Name: "s", By: "admin"}).Token
	h.do(&Rename{Parent: top, Name: "0", NewParent: top, NewName: "moved"})
	if h.checkRestore(top, snapshot) {
		t.Error("the guide passes over the other name")
	}
}

func TestNewQuotaSearchesForNoFile(t *testing.T) {
	h, top, _ := wideTree(t, 200)
	searches, names := 0, 0
	v := h.view()
	v.Rows = searchedRows{v.Rows, &searches}
	_, err := query.LinkedIn(v, top, t.Context().Err)
	h.must(err)
	h.own(&PutSubvolume{Ino: top})
	var batches [][]Entrance
	h.must(query.EachUnnumbered(v, top, 1000, func(batch []Entrance) error {
		batches, names = append(batches, batch), names+len(batch)
		return nil
	}))
	for _, batch := range batches {
		h.own(&PutSubvolume{Ino: top, Entries: batch})
	}
	h.own(&PutSubvolume{Ino: top, Done: true})
	id := QuotaID{Kind: FolderQuota, Number: uint64(top)}
	h.own(&PutQuota{ID: id, Max: dfs.Use{Files: 1}})
	count, err := query.CountUse(v, []QuotaID{id}, func(dfs.Ino) bool { return false }, t.Context().Err)
	h.must(err)
	if names != 2010 || count.Ops[0].Before.Files != 2011 || searches > 100 {
		t.Errorf("%d searches have numbered %d names, and counted %+v", searches, names, count.Ops[0].Before)
	}
}
