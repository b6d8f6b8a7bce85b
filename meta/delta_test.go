package meta_test

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/internal/protocol/format"
	"dfs/internal/transfer/exclude"
	. "dfs/meta"
	"dfs/meta/history/delta"
	"dfs/meta/query"
	"dfs/meta/row"
	"dfs/object"
	"dfs/proto/mirrorpb"
)

// copied is what a copy has at one path.
type copied struct {
	Ino   dfs.Ino
	Attrs string
	Bytes []int
}

// flat reads a tree by the calls of programs.
func (h *history) flat(v View, dir dfs.Ino, at string, excluded [][]byte, into map[string]copied) map[string]copied {
	a, err := v.GetAttr(dir)
	if err != nil {
		return into
	}
	c := copied{Ino: a.Ino, Attrs: fmt.Sprint(a.Mode, a.UID, a.GID, a.Mtime, a.Nlink > 1)}
	names, _ := v.ListXattr(dfs.Cred{}, a.Ino)
	for _, name := range names {
		value, _ := v.GetXattr(dfs.Cred{}, a.Ino, name)
		c.Attrs += fmt.Sprintf(" %s=%s", name, value)
	}
	if a.IsFile() {
		c.Bytes = h.content(v, &a, 0)
	}
	into[at] = c
	list, _ := v.ReadDir(dfs.Cred{}, dir, 0, 100, true)
	for _, e := range list.Entries {
		if name := path.Join(at, e.Name); !exclude.Matches(excluded, name) {
			h.flat(v, e.Attr.Ino, name, excluded, into)
		}
	}
	return into
}

// changes reads all pages of a delta.
func changes(view func() View, req *mirrorpb.DeltaRequest, limits delta.Limits) (all []*mirrorpb.Change, guided bool, err error) {
	p := delta.New(delta.Key{Top: dfs.Ino(req.Top), From: req.From, To: req.To}, func() error { return nil })
	for {
		page, err := p.Page(view(), delta.Caller{}, req, limits)
		if err != nil {
			return nil, false, err
		}
		if all, req.After = append(all, page.Changes...), page.Next; page.Next == nil {
			return all, p.Guided(), nil
		}
	}
}

func isAtOrBelow(name, dir string) bool {
	return strings.HasPrefix(name+"/", strings.TrimSuffix(dir, "/")+"/")
}

// patched applies changes to a tree. It takes from want only the bytes that they name, and what they call unknown.
func patched(t *testing.T, base, want map[string]copied, list []*mirrorpb.Change) map[string]copied {
	tree, at, bases := maps.Clone(base), "/", []string{"/"}
	graft := func(to string, source map[string]copied, from string) {
		maps.DeleteFunc(tree, func(name string, _ copied) bool { return isAtOrBelow(name, to) })
		for name, c := range source {
			if isAtOrBelow(name, from) {
				tree[path.Join(to, name[len(from):])] = c
			}
		}
	}
	var name string
	for _, c := range list {
		if c.Kind != mirrorpb.Change_MORE {
			name = path.Join(at, string(c.Name))
		}
		switch c.Kind {
		case mirrorpb.Change_LEAVE:
			at, bases = path.Dir(at), bases[:len(bases)-1]
		case mirrorpb.Change_REMOVE:
			graft(name, nil, "")
		case mirrorpb.Change_UNKNOWN:
			graft(name, want, name)
		case mirrorpb.Change_ENTER, mirrorpb.Change_PUT:
			from := "/" + string(c.Base)
			if c.Origin == mirrorpb.Change_SAME || c.Origin == mirrorpb.Change_NEW {
				from = path.Join(bases[len(bases)-1], string(c.Name))
			}
			if graft(name, base, from); c.Origin == mirrorpb.Change_NEW {
				graft(name, nil, "")
				if c.Kind == mirrorpb.Change_PUT && c.Links > 1 && slices.ContainsFunc(slices.Collect(maps.Values(base)), func(b copied) bool { return uint64(b.Ino) == c.Ino }) {
					t.Fatalf("%s is new, though the base has a hard link of it", name)
				}
			} else if uint64(base[from].Ino) != c.Ino {
				t.Fatalf("%s: the base %s is another inode", name, from)
			}
			now := copied{Ino: dfs.Ino(c.Ino), Attrs: fmt.Sprint(c.Mode, c.Uid, c.Gid, dfs.Time{Sec: c.MtimeSec, Nsec: c.MtimeNsec}, c.Links > 1)}
			for _, x := range c.Xattrs {
				now.Attrs += fmt.Sprintf(" %s=%s", x.Name, x.Value)
			}
			if c.Kind == mirrorpb.Change_ENTER {
				at, bases = name, append(bases, from)
			} else if c.Mode&dfs.TypeMask == dfs.TypeFile {
				now.Bytes = slices.Repeat([]int{-1}, int(c.Size))
				copy(now.Bytes, tree[name].Bytes)
			}
			tree[name] = now
		}
		for r := range slices.Chunk(c.Changed, 2) {
			clear(tree[name].Bytes[r[0]:r[1]])
		}
		for r := range slices.Chunk(c.Data, 2) {
			if copy(tree[name].Bytes[r[0]:], want[name].Bytes[r[0]:r[1]]); slices.Contains(want[name].Bytes[r[0]:r[1]], 0) {
				t.Fatalf("%s: %v has a hole", name, r)
			}
		}
		for r := range slices.Chunk(c.Shared, 2) {
			copy(tree[name].Bytes[r[0]:], base[path.Join(bases[len(bases)-1], path.Base(name))].Bytes[r[0]:r[1]])
		}
	}
	return tree
}

// checkDiff wants the same from 'dfs snapshot diff' as from a full walk. It returns the rows that each has read.
func (h *history) checkDiff(top dfs.Ino, from, to uint64) (rows, fullRows int) {
	v := h.view()
	v.Rows = countedRows{v.Rows, &rows}
	old, oldErr := v.At(from).GetAttr(top)
	now, err := v.At(to).GetAttr(top)
	if err != nil || oldErr != nil {
		return 0, 0
	}
	var got, want []query.Difference
	fullErr := query.Compare(v.At(from), v.At(to), query.Difference{Old: &old, New: &now}, func(d query.Difference, same bool) error {
		if !same || d.LeftOut {
			want = append(want, d)
		}
		return nil
	})
	fullRows, rows = rows, 0
	err = query.Changes(v.At(from), v.At(to), query.Difference{Old: &old, New: &now}, delta.Hints(v, from, to), h.t.Context().Err, func(d query.Difference) error {
		got = append(got, d)
		return nil
	})
	if err = errors.Join(err, fullErr); err != nil || !reflect.DeepEqual(got, want) {
		h.t.Fatalf("diff of %d from %d to %d: %v\ngot  %v\nwant %v", top, from, to, err, got, want)
	}
	return rows, fullRows
}

// checkDelta compares two snapshots of a folder, and reports whether that had a guide.
func (h *history) checkDelta(top dfs.Ino, from, to uint64) bool {
	v, req := h.view(), &mirrorpb.DeltaRequest{Top: uint64(top), From: from, To: to, Content: true}
	if h.rng.IntN(3) == 0 {
		req.Exclude = [][]byte{[]byte(h.name()), []byte("/" + h.name() + "/" + h.name())}[h.rng.IntN(2):]
	}
	swept := func() View { // a sweep moves rows of the index between two pages
		if h.rng.IntN(8) == 0 {
			h.own(&Sweep{})
		}
		return h.view()
	}
	list, guided, err := changes(swept, req, delta.Limits{Bytes: 1 + h.rng.IntN(400), Names: 1 + h.rng.IntN(9), Extents: 1 + h.rng.IntN(3)})
	base, want := h.flat(v.At(from), top, "/", req.Exclude, map[string]copied{}), h.flat(v.At(to), top, "/", req.Exclude, map[string]copied{})
	if errors.Is(err, dfs.ENOENT) && len(want) == 0 || errors.Is(err, ErrLeftOut) && len(want)*len(base) == 0 {
		return false
	} else if err != nil {
		h.t.Fatalf("delta %v: %v", req, err)
	}
	if got := patched(h.t, base, want, list); !reflect.DeepEqual(got, want) {
		h.t.Fatalf("delta %v, guided: %v\n%v\nbase %v\ngot  %v\nwant %v", req, guided, list, base, got, want)
	}
	h.checkDiff(top, from, to)
	return guided
}

// Each snapshot with its delta is each other one, in both directions. A restore learns the same from it as from a walk.
func TestSnapshotWithItsDeltaIsTheOtherOne(t *testing.T) {
	guided, restores := 0, 0
	leftOut := []uint64{60, 86, 92, 154, 220, 334} // a name stays, and only one snapshot has its inode
	for seed := range max(4**keepingSeeds, slices.Max(leftOut)+1) {
		if seed >= 4**keepingSeeds && !slices.Contains(leftOut, seed) {
			continue
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHistory(t, seed)
			for step := range 900 {
				if step == [...]int{0, 0, 300}[seed%3] { // in a new cluster, or after an upgrade
					if seed%2 == 0 {
						h.beginSubvolumes()
					}
					h.own(&SetLevel{Level: format.Backlinks, Program: "v"})
				}
				switch n := h.rng.IntN(200); {
				case n == 0 && step > 600:
					if h.masters(&Purge{Ino: h.of(dfs.TypeFile)}); h.subvolumes != nil {
						clear(h.subvolumes.trimmed) // they still have the file
					}
					for s := range h.copies {
						h.copies[s] = h.tree(h.view().At(s), h.subvolumes.top(s), true)
					}
				case n < 30:
					h.leader()
				case n < 45 && h.subvolumes != nil:
					h.admin()
				case n < 70:
					h.try(&Rename{Parent: h.of(dfs.TypeDir), Name: h.name(), NewParent: h.of(dfs.TypeDir), NewName: h.name(), Flags: h.rng.Uint32N(3)})
				default:
					h.program()
				}
				if len(h.copies) > 1 && step%3 == 0 {
					from, to := h.snapshot(), h.snapshot()
					if h.checkDelta([]dfs.Ino{h.subvolumes.top(to), h.of(dfs.TypeDir)}[step%2], from, to) && from != to {
						guided++
					}
					if step%12 == 0 && h.checkRestore([]dfs.Ino{h.subvolumes.top(from), dfs.RootIno}[step/12%2], from) {
						restores++
					}
				}
			}
		})
	}
	if guided < 100 || restores < 100 {
		t.Errorf("only %d deltas and %d restores had a guide", guided, restores)
	}
}

// countedRows counts the rows that a view reads, and the searches that find none.
type countedRows struct {
	Reader
	rows *int
}

func (c countedRows) Get(k []byte) ([]byte, error) {
	*c.rows++
	return c.Reader.Get(k)
}

func (c countedRows) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	before := *c.rows
	defer func() { *c.rows = max(*c.rows, before+1) }()
	return c.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		*c.rows++
		return fn(k, v)
	})
}

var deltaFiles = flag.Int("delta.files", 2*row.LargeFolder, "in the folder whose deltas are counted")

func TestCostOfADeltaFollowsTheChange(t *testing.T) {
	h := newHistory(t, 1)
	h.bench = newBenchHash(t, row.HashName)
	h.own(&SetLevel{Level: format.Backlinks, Program: "v"})
	var numbers Range
	create := func(dir dfs.Ino, name string, mode uint32) dfs.Ino {
		if numbers.Len() == 0 {
			numbers = h.do(&GrantIDs{Inodes: true}).Inodes
		}
		numbers.From++
		return h.do(&Create{Parent: dir, Name: name, Ino: dfs.Ino(numbers.From - 1), Mode: mode | 0o755}).Attr.Ino
	}
	large, small := create(dfs.RootIno, "large", dfs.TypeDir), create(dfs.RootIno, "small", dfs.TypeDir)
	var files []dfs.Ino
	for i := range *deltaFiles {
		files = append(files, create(large, fmt.Sprint(i), dfs.TypeFile))
	}
	last := h.own(&PutSnapshot{Name: "0", By: "admin"}).Token
	expect := func(what string, wantChanges, mostRows int) {
		t.Helper()
		rows, v, from := 0, h.view(), last
		last = h.own(&PutSnapshot{Name: what, By: "admin"}).Token
		v.Rows = countedRows{v.Rows, &rows}
		list, _, err := changes(func() View { return v }, &mirrorpb.DeltaRequest{Top: uint64(dfs.RootIno), From: from, To: last, Content: true}, delta.Limits{Bytes: 1 << 20, Names: 1 << 20, Extents: 100})
		if t.Logf("%s: %d rows", what, rows); err != nil || len(list) != wantChanges || rows > mostRows {
			t.Errorf("%s: %d changes from %d rows, want %d from at most %d: %v", what, len(list), rows, wantChanges, mostRows, err)
		}
		rows, full := h.checkDiff(dfs.RootIno, from, last)
		most := 2 * mostRows
		if what == "a move" || wantChanges > 100 { // a diff names all files of a moved folder
			most = full * 5 / 4
		}
		if t.Logf("its diff: %d rows, and %d by a walk", rows, full); rows > most {
			t.Errorf("want %d at most", most)
		}
	}
	expect("nothing", 2, 50)
	for i := range 10 {
		h.commit(FileCommit{Ino: files[i*700]}, 0, []int{1})
	}
	expect("ten writes", 14, 400)
	for i := range 10 {
		create(large, fmt.Sprint("new", i), dfs.TypeFile)
	}
	expect("ten names", 14, max(400, *deltaFiles/40))
	for i := range 300 {
		h.commit(FileCommit{Ino: files[i]}, 0, []int{1})
	}
	before := last
	last = h.own(&PutSnapshot{Name: "many writes", By: "admin"}).Token
	if rows, full := h.checkDiff(dfs.RootIno, before, last); rows > full/3 {
		t.Errorf("a diff that gets its guide on the way reads %d rows, and a walk %d", rows, full)
	}
	h.try(&Rename{Parent: dfs.RootIno, Name: "large", NewParent: small, NewName: "moved"})
	expect("a move", 7, 150)
	one, _ := dfs.Copies(1)
	h.do(&SetPolicy{Ino: small, Layout: one})
	expect("a policy that a subfolder does not follow", 6, 150)
	for _, set := range []string{"links", "more links"} {
		for i := range 500 {
			h.do(&Link{Ino: files[0], Parent: dfs.RootIno, Name: fmt.Sprint(set, i)})
		}
		expect(set, map[string]int{"links": 507, "more links": 502}[set], 10**deltaFiles+20_000) // so many names need one walk
	}
}

func TestDeltaCallsTooDeepAFolderUnknown(t *testing.T) {
	h := newHistory(t, 1)
	h.own(&SetLevel{Level: format.Backlinks, Program: "v"})
	req := &mirrorpb.DeltaRequest{Top: uint64(dfs.RootIno), From: h.own(&PutSnapshot{Name: "before", By: "admin"}).Token}
	dir, first := dfs.RootIno, dfs.Ino(h.do(&GrantIDs{Inodes: true}).Inodes.From)
	for i := range dfs.Ino(5) {
		dir = h.do(&Create{Parent: dir, Name: strings.Repeat("d", 250), Ino: first + i, Mode: dfs.TypeDir | 0o755}).Attr.Ino
	}
	req.To = h.own(&PutSnapshot{Name: "after", By: "admin"}).Token
	list, _, err := changes(h.view, req, delta.Limits{Bytes: 1, Names: 100, Path: 600})
	if err != nil || len(list) != 7 || list[3].Kind != mirrorpb.Change_UNKNOWN {
		t.Errorf("%v, %v", list, err)
	}
}

func TestDeltaHasARenamedFolderOfUploads(t *testing.T) {
	b := &privateBucket{bench: newBench(t)}
	b.own(&SetLevel{Level: format.Backlinks, Program: "v"})
	b.do(&Publish{Spot: Spot{Folder: dfs.RootIno, Key: "0/k", Uploads: true, Unmade: true}, Ino: b.fresh(), Layout: dfs.DefaultLayout, Digest: object.Digest{ETag: "x"}})
	req := &mirrorpb.DeltaRequest{Top: uint64(dfs.RootIno), From: b.own(&PutSnapshot{Name: "before", By: "admin"}).Token, Content: true}
	b.do(&Rename{Parent: dfs.RootIno, Name: object.UploadsName, NewParent: dfs.RootIno, NewName: "mine"})
	req.To = b.own(&PutSnapshot{Name: "after", By: "admin"}).Token
	list, _, err := changes(b.view, req, delta.Limits{Bytes: 1 << 20, Names: 100, Extents: 100})
	if err != nil || len(list) != 7 || slices.ContainsFunc(list[1:], func(c *mirrorpb.Change) bool { return c.Origin != mirrorpb.Change_NEW }) {
		t.Errorf("want two new folders and a file: %v, %v", list, err)
	}
}

// Only one name of an old file can stand for it. The guide leads to the copy, but not to the unchanged name.
func TestGuidedDiffPairsHardLinksAsAWalkDoes(t *testing.T) {
	h := newHistory(t, 1)
	h.bench = newBenchHash(t, row.HashName)
	h.own(&SetLevel{Level: format.Backlinks, Program: "v"})
	first := dfs.Ino(h.do(&GrantIDs{Inodes: true}).Inodes.From)
	fill := func(dir, file dfs.Ino) {
		h.do(&Create{Parent: dfs.RootIno, Name: "d", Ino: dir, Mode: dfs.TypeDir | 0o755})
		h.do(&Create{Parent: dir, Name: "f", Ino: file, Mode: dfs.TypeFile | 0o644})
		h.do(&SetAttr{Ino: file, Mtime: &dfs.Time{Sec: 1}})
	}
	fill(first, first+1)
	h.do(&Link{Ino: first + 1, Parent: dfs.RootIno, Name: "link"})
	h.do(&SetXattr{Ino: first + 1, Name: access.ProtectionsXattr, Value: []byte{dfs.FlagImmutable}})
	from := h.own(&PutSnapshot{Name: "before", By: "admin"}).Token
	h.do(&Rename{Parent: dfs.RootIno, Name: "d", NewParent: dfs.RootIno, NewName: "aside"})
	fill(first+2, first+3)
	h.checkDiff(dfs.RootIno, from, h.own(&PutSnapshot{Name: "after", By: "admin"}).Token)
}

func TestPurgeSlowsOnlyTheDeltasOfItsSubvolume(t *testing.T) {
	h := newHistory(t, 1)
	h.own(&SetLevel{Level: format.Backlinks, Program: "v"})
	first := dfs.Ino(h.do(&GrantIDs{Inodes: true}).Inodes.From)
	subvolumes, before := []dfs.Ino{first, first + 1}, map[dfs.Ino]uint64{}
	for _, subvolume := range subvolumes {
		h.do(&Create{Parent: dfs.RootIno, Name: fmt.Sprint(subvolume), Ino: subvolume, Mode: dfs.TypeDir | 0o755})
		h.own(&PutSubvolume{Ino: subvolume})
		h.own(&PutSubvolume{Ino: subvolume, Done: true})
		h.do(&Create{Parent: subvolume, Name: "f", Ino: subvolume + 2, Mode: dfs.TypeFile | 0o644})
		before[subvolume] = h.own(&PutSnapshot{Name: "before", By: "admin", Subvolume: subvolume, Path: fmt.Sprint("/", subvolume)}).Token
		h.commit(FileCommit{Ino: subvolume + 2}, 0, []int{1})
	}
	h.own(&Purge{Ino: first + 2})
	for _, subvolume := range subvolumes {
		if guided := h.checkDelta(subvolume, before[subvolume], h.own(&PutSnapshot{Name: "after", By: "admin", Subvolume: subvolume, Path: fmt.Sprint("/", subvolume)}).Token); guided != (subvolume != first) {
			t.Errorf("subvolume %d: guided: %v", subvolume-first, guided)
		}
	}
}
