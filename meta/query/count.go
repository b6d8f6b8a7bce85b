package query

import (
	"cmp"
	"maps"
	"slices"

	"dfs"
	"dfs/internal/transfer/omission"
	"dfs/meta"
	"dfs/meta/row"
	"dfs/meta/versions"
)

// This file counts the use from before a quota began.

// Linked is the files in the folder of a quota that have hard links outside of it.
type Linked struct {
	Files     uint64
	Uncounted uint64   // those that count for another folder
	Paths     []string // of the first ones, from the folder
}

// linkedPaths bounds Linked.Paths.
const linkedPaths = 10

// Count is what finishes new quotas.
type Count struct {
	Ops    []*meta.CountQuota // in the order in which the state must get them
	Linked map[meta.QuotaID]Linked
	Inner  []meta.QuotaID // of the subvolumes within the folders
}

// LinkedIn finds the files in the tree of a folder that have hard links outside of it, or that another subvolume has. It stops
// when stop fails.
func LinkedIn(v meta.View, folder dfs.Ino, stop func() error) (Linked, error) {
	top, err := v.ExistingInode(folder)
	if err != nil {
		return Linked{}, err
	}
	t := treeCount{v: v, subvolume: top.Area, stop: stop, files: map[dfs.Ino]*linkedFile{}}
	if a, err := v.SubvolumeRow(top.Area); err != nil {
		return Linked{}, err
	} else if a != nil && a.Open { // its files have either number
		t.subvolume = a.Above
	}
	err = t.walk(folder, false)
	return t.linked(), err
}

// StraysOf finds the names outside of a subvolume that lead to its files, with their paths from the root. It reads the whole
// file system, unless the subvolume began without any hard link.
func StraysOf(v meta.View, folder dfs.Ino, stop func() error) (Linked, error) {
	a, subvolumeErr := v.SubvolumeRow(folder)
	top, err := v.ExistingInode(dfs.RootIno)
	if err = cmp.Or(err, subvolumeErr); err != nil || a == nil || a.Whole {
		return Linked{}, err
	}
	var strays omission.Report
	err = walkTree(v, &Walked{Inode: top}, func(dir *Walked, name string, in *row.Inode) (*Walked, error) {
		if in.IsDir() && in.Ino != folder {
			return &Walked{Inode: in, Up: dir, Name: name}, stop()
		}
		if in.IsDir() || in.Area == dir.Area {
			return nil, nil
		}
		inside, err := v.Inside(folder, &in.Attr)
		if inside {
			strays.Add("/" + dir.Path(name))
		}
		return nil, err
	})
	return Linked{Files: strays.Count, Paths: strays.Paths}, err
}

// Uncounted lists the quotas that are not counted yet.
func Uncounted(v meta.View) (ids []meta.QuotaID, err error) {
	list, err := v.Quotas()
	for _, q := range list {
		if !q.Counted && !q.Inherits {
			ids = append(ids, q.ID)
		}
	}
	return ids, err
}

// CountUse counts those of some quotas that are new, until stop fails. For a folder it reads only that tree, unless a file of
// the subvolume may have no name there. whole has subvolumes of which the caller knows that none does.
func CountUse(v meta.View, ids []meta.QuotaID, whole func(subvolume dfs.Ino) bool, stop func() error) (c Count, err error) {
	c.Linked = map[meta.QuotaID]Linked{}
	var all meta.Growth
	for _, id := range ids {
		q, err := v.Quota(id)
		if err != nil {
			return c, err
		}
		if q == nil || q.Counted {
			continue
		}
		if folder := dfs.Ino(id.Number); id.Kind == meta.FolderQuota && folder != dfs.RootIno {
			t := treeCount{v: v, subvolume: folder, stop: stop, files: map[dfs.Ino]*linkedFile{}}
			a, err := v.SubvolumeRow(folder)
			if err != nil {
				return c, err
			}
			if err := t.run(); err != nil {
				return c, err
			}
			c.Inner = append(c.Inner, t.inner...)
			if c.Linked[id] = t.linked(); (a != nil && a.Whole || whole(folder)) && !t.unsure {
				c.Ops = append(c.Ops, countCommand(q, t.use))
				continue
			}
		}
		if all == nil {
			if all, err = sumUse(v, stop); err != nil {
				return c, err
			}
		}
		if id.IsDefault() {
			heirs, err := countHeirs(v, id.Kind, all)
			if c.Ops = append(c.Ops, heirs...); err != nil {
				return c, err
			}
		}
		c.Ops = append(c.Ops, countCommand(q, all[id]))
	}
	return c, nil
}

func countCommand(q *meta.Quota, now dfs.Use) *meta.CountQuota {
	return &meta.CountQuota{ID: q.ID, Since: q.Since, Before: now.Minus(q.Used)}
}

// countHeirs counts all users or all groups, for their default quota.
func countHeirs(v meta.View, kind meta.QuotaKind, all meta.Growth) (ops []*meta.CountQuota, err error) {
	rows, err := v.QuotasIn(row.Key1(row.KindQuota, uint64(kind)), meta.QuotaID{Kind: kind, Number: meta.Everybody}.Key())
	ids := slices.Collect(maps.Keys(all))
	for _, q := range rows {
		ids = append(ids, q.ID)
	}
	slices.SortFunc(ids, meta.QuotaID.Compare)
	for _, id := range slices.Compact(ids) {
		if id.Kind != kind || err != nil {
			continue
		}
		var q *meta.Quota
		if q, err = v.Quota(id); q != nil && !q.Counted {
			ops = append(ops, countCommand(q, all[id]))
		}
	}
	return ops, err
}

// sumUse sums up all inodes for the quotas that they may count for. It stops when stop fails.
func sumUse(v meta.View, stop func() error) (meta.Growth, error) {
	accounts := map[dfs.Account]dfs.Use{}
	err := v.Rows.Scan(row.Key0(row.KindInode), row.Key0(row.KindInode+1), func(k, b []byte) (bool, error) {
		in, err := row.DecodeInode(dfs.Ino(row.Number(k, 0)), b)
		c := in.Charge()
		accounts[c.Account] = accounts[c.Account].Plus(c.Use)
		return true, cmp.Or(err, stop())
	})
	if err != nil {
		return nil, err
	}
	sums := meta.Growth{}
	for account, use := range accounts {
		if err := sums.Move(v, row.Charge{}, row.Charge{Account: account, Use: use}); err != nil {
			return nil, err
		}
	}
	return sums, nil
}

// treeCount sums up the inodes of a subvolume: those in its tree, and those without a name.
type treeCount struct {
	v         meta.View
	subvolume dfs.Ino
	stop      func() error
	use       dfs.Use
	inner     []meta.QuotaID
	buckets   []dfs.Ino               // with versions, in the subvolume or around it
	unsure    bool                    // a clone or a removal has a tree without a name in the subvolume, whose rows may be incomplete
	files     map[dfs.Ino]*linkedFile // with names that the walk has not met yet, or of another subvolume
}

type linkedFile struct {
	path    string
	missing uint32
	counts  bool
}

func (t *treeCount) run() error {
	nameless := func(k, _ []byte) (bool, error) {
		ino := dfs.Ino(row.Number(k, 0))
		if ino == t.subvolume {
			return true, nil
		}
		return true, t.walk(ino, true)
	}
	jobs, err := t.v.TreeJobs()
	for _, j := range jobs {
		if j.Top != 0 && err == nil && !t.unsure {
			top, _ := t.v.GetAttr(j.Top) // a clone may lack that row yet
			t.unsure, err = t.v.Inside(t.subvolume, &dfs.Attr{Area: cmp.Or(top.Area, j.Area)})
		}
	}
	if err != nil {
		return err
	}
	if err := t.walk(t.subvolume, false); err != nil {
		return err
	}
	for _, bucket := range t.buckets {
		if err := versions.EachBelow(t.v.Rows, bucket, func(in *row.Inode) (bool, error) { return true, t.walk(in.Ino, true) }); err != nil {
			return err
		}
	}
	if err := t.v.Rows.Scan(row.Key0(row.KindOrphan), row.Key0(row.KindOrphan+1), nameless); err != nil {
		return err
	}
	return t.v.Rows.Scan(row.Key0(row.KindHeld), row.Key0(row.KindHeld+1), nameless)
}

// walk adds an inode, and all below it. With ifInside it leaves out one of another subvolume.
func (t *treeCount) walk(top dfs.Ino, ifInside bool) error {
	in, err := t.v.ExistingInode(top)
	if err != nil {
		return err
	}
	insides := map[dfs.Ino]bool{} // by subvolume
	isInside := func(in *row.Inode) (inside bool, err error) {
		inside, known := insides[in.Area]
		if !known {
			inside, err = t.v.Inside(t.subvolume, &in.Attr)
			insides[in.Area] = inside
		}
		return inside, cmp.Or(err, t.stop())
	}
	inside, err := isInside(in)
	if err != nil || ifInside && !inside {
		return err
	}
	if t.add(in, nil, "", inside); !in.IsDir() || in.Size == 0 {
		return nil
	}
	return walkTree(t.v, &Walked{Inode: in}, func(dir *Walked, name string, in *row.Inode) (*Walked, error) {
		inside, err := isInside(in)
		if t.add(in, dir, name, inside); !in.IsDir() || in.Size == 0 {
			return nil, err
		}
		return &Walked{Inode: in, Up: dir, Name: name}, err
	})
}

// add counts an inode by one of its names. dir is nil for the top of a walk.
func (t *treeCount) add(in *row.Inode, dir *Walked, name string, inside bool) {
	f := t.files[in.Ino]
	if f == nil && inside {
		t.use = t.use.Plus(in.Charge().Use)
	}
	if in.Area == in.Ino && in.Ino != t.subvolume {
		t.inner = append(t.inner, meta.QuotaID{Kind: meta.FolderQuota, Number: uint64(in.Ino)})
	}
	if b := in.S3.Versions.Bucket; b == in.Ino || b != 0 && in.Ino == t.subvolume {
		t.buckets = append(t.buckets, b)
	}
	if in.IsDir() || in.Nlink <= 1 && inside {
		return
	}
	if f == nil {
		f = &linkedFile{dir.Path(name), in.Nlink, inside}
		t.files[in.Ino] = f
	}
	if f.missing--; f.missing == 0 && inside {
		delete(t.files, in.Ino)
	}
}

func (t *treeCount) linked() (l Linked) {
	for _, ino := range slices.Sorted(maps.Keys(t.files)) {
		f := t.files[ino]
		if l.Files++; !f.counts {
			l.Uncounted++
		}
		if len(l.Paths) < linkedPaths {
			l.Paths = append(l.Paths, f.path)
		}
	}
	return l
}
