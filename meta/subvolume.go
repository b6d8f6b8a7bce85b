package meta

import (
	"errors"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/meta/row"
	"dfs/meta/versions"
)

// SubvolumeRow returns the row of a subvolume; nil if the folder is none.
func (v View) SubvolumeRow(folder dfs.Ino) (*row.Subvolume, error) {
	return readRow(v, row.Key1(row.KindSubvolume, uint64(folder)), row.DecodeSubvolume)
}

// PutSubvolume makes a folder a subvolume, or numbers inodes in it. It skips names that lead to another inode by now, and inodes
// that another subvolume has. An old version of an object has no name. Done says that all is numbered.
type PutSubvolume struct {
	Ino     dfs.Ino
	Entries []Entrance
	Done    bool
}

func (o *PutSubvolume) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	top, err := tx.stale(o.Ino)
	if err != nil {
		return Reply{}, err
	}
	if !top.IsDir() {
		return Reply{}, dfs.ENOTDIR
	}
	if top.Ino == dfs.RootIno || top.Nlink == 0 {
		return Reply{}, dfs.EINVAL
	}
	a, err := tx.v.SubvolumeRow(o.Ino)
	if err != nil {
		return Reply{}, err
	}
	if a == nil || a.Gone { // it had a boundary before
		if busy, err := tx.memo.opened.any(tx.v); err != nil || busy != nil {
			return Reply{}, orVerdict(err, dfs.EBUSY) // what is above or below may get its number just now
		}
		a = &row.Subvolume{Above: top.Area, Open: true, Whole: tx.memo.level >= format.WholeSubvolumes}
		tx.memo.opened.list = append(tx.memo.opened.list, o.Ino)
		delete(tx.memo.subvolumes, o.Ino)
		enterSubvolume(top, o.Ino)
	}
	if err := tx.preload(o.Entries); err != nil {
		return Reply{}, err
	}
	whole := a.Whole
	for _, e := range o.Entries {
		if err := tx.number(o.Ino, a, e); err != nil {
			return Reply{}, err
		}
	}
	if a.Open && o.Done {
		if err := errors.Join(tx.noteReady(o.Ino), tx.beginPast(a)); err != nil {
			return Reply{}, err
		}
	}
	if whole && !a.Whole {
		if err := tx.breach(a.Above); err != nil {
			return Reply{}, err
		}
	}
	a.Open = a.Open && !o.Done
	return tx.attr(top), tx.t.Set(row.Key1(row.KindSubvolume, uint64(o.Ino)), a.Encode(nil))
}

// openedSubvolumes has all subvolumes that are open, and some that were. So a new subvolume does not read the rows of all others.
type openedSubvolumes struct {
	loaded bool
	list   []dfs.Ino
}

// any returns an open subvolume, or nil. If there are several, all are ending, and have the same one above.
func (o *openedSubvolumes) any(v View) (_ *row.Subvolume, err error) {
	if !o.loaded {
		o.list, err = v.OpenSubvolumes()
		o.loaded = err == nil
	}
	for ; err == nil && len(o.list) > 0; o.list = o.list[1:] {
		if a, err := v.SubvolumeRow(o.list[0]); err != nil || a != nil && a.Open {
			return a, err
		}
	}
	return nil, err
}

// breach notes that an inode of a subvolume may come to have names only outside of it, and of the subvolumes above.
func (tx *tx) breach(folder dfs.Ino) error {
	for folder != 0 {
		a, err := tx.v.SubvolumeRow(folder)
		if err != nil || a == nil || !a.Whole {
			return err
		}
		a.Whole = false
		if err := tx.t.Set(row.Key1(row.KindSubvolume, uint64(folder)), a.Encode(nil)); err != nil {
			return err
		}
		folder = a.Above
	}
	return nil
}

// endSubvolume removes the subvolume and the quota of a folder that is being freed.
func (tx *tx) endSubvolume(folder *row.Inode) error {
	if folder.Area != folder.Ino {
		return nil
	}
	if err := tx.endLimit(folder.Ino); err != nil {
		return err
	}
	k := row.Key1(row.KindSubvolume, uint64(folder.Ino))
	if err := tx.dropSubvolumeRows(folder.Ino); err != nil {
		return err
	}
	if tx.memo.Rules&dfs.RuleQuotas == 0 && tx.memo.level < format.SubvolumeHistory {
		return tx.t.Delete(k)
	}
	a, err := tx.v.SubvolumeRow(folder.Ino)
	if err == nil {
		err = tx.dropQuota(QuotaID{Kind: FolderQuota, Number: uint64(folder.Ino)})
	}
	if err != nil || a == nil || a.Above == 0 {
		return errors.Join(err, tx.t.Delete(k))
	}
	return tx.t.Set(k, (&row.Subvolume{Above: a.Above, Gone: true}).Encode(nil))
}

// enterSubvolume gives the inode to a subvolume. Its times stay.
func enterSubvolume(in *row.Inode, folder dfs.Ino) {
	in.Area = folder
	in.Change++
	in.Dirty = true
}

// number gives an inode to a subvolume, if the subvolume above has it.
func (tx *tx) number(folder dfs.Ino, a *row.Subvolume, e Entrance) error {
	dir, err := tx.inode(e.Folder)
	if err != nil || dir == nil || !dir.IsDir() || dir.Area != folder {
		return err
	}
	b, err := tx.v.Bucket(e.Folder, e.Name)
	if err != nil {
		return err
	}
	if i := b.Find(e.Name); e.Name != "" && (i < 0 || b.List[i].Ino != e.Ino) {
		return nil
	}
	in, err := tx.inode(e.Ino)
	if err != nil || in == nil || e.Name == "" && !in.IsOldVersion() {
		return err
	}
	if in.Area == in.Ino { // a subvolume within this one
		inner, err := tx.v.SubvolumeRow(in.Ino)
		if err != nil || inner == nil || inner.Above != a.Above {
			return err
		}
		inner.Above, a.Whole = folder, a.Whole && inner.Whole
		return errors.Join(tx.nestSubvolume(in.Ino, folder), tx.t.Set(row.Key1(row.KindSubvolume, uint64(in.Ino)), inner.Encode(nil)))
	}
	if outer, err := tx.v.Outer(in); err != nil || outer != a.Above {
		return err
	}
	a.Whole = a.Whole && (in.IsDir() || in.Nlink <= 1)
	enterSubvolume(in, folder)
	return nil
}

// Outer returns the subvolume of the folder that an inode is in.
func (v View) Outer(in *row.Inode) (dfs.Ino, error) {
	if in.Area != in.Ino {
		return versions.SubvolumeOf(v.Rows, in)
	}
	a, err := v.SubvolumeRow(in.Ino)
	if err != nil || a == nil {
		return 0, err
	}
	return a.Above, nil
}

// mayMove refuses to move an inode from one subvolume to another. rename(2) fails in the same way between two file systems,
// and mv(1) then copies.
func (tx *tx) mayMove(in, from, to *row.Inode) error {
	if from == to {
		return nil
	}
	if tx.memo.level >= format.CrossingRenames && !in.IsDir() && from.Area == to.Area && in.Area != to.Area {
		// A hard link from before the boundary has given the file to another subvolume.
		if a, err := tx.v.SubvolumeRow(in.Area); err != nil || a == nil || !a.Open {
			return err
		}
	}
	own, err := tx.v.Outer(in)
	if err != nil || own == to.Area {
		return err
	}
	return tx.mayCross(own, to.Area, from, to)
}

// mayCross allows a step between a subvolume and the one above it while the leader is numbering what is in both folders. The
// leader looks again until it finds no inode with an old number.
func (tx *tx) mayCross(one, other dfs.Ino, folders ...*row.Inode) error {
	for _, inner := range [...]dfs.Ino{one, other} {
		a, err := tx.v.SubvolumeRow(inner)
		if err != nil {
			return err
		}
		if a == nil || !a.Open || a.Above != one && a.Above != other {
			continue
		}
		all := true
		for _, dir := range folders {
			above, err := liesIn(dir, inner, tx.v.InodeRow)
			if err != nil {
				return err
			}
			all = all && above
		}
		if all && inner == one { // a program may move the folder out before it has its number
			return tx.breach(inner)
		}
		if all {
			return nil
		}
	}
	return dfs.EXDEV
}

// Inside reports whether an inode with these attributes is in a subvolume, at any depth. Subvolume 0 is the whole file system.
func (v View) Inside(subvolume dfs.Ino, attr *dfs.Attr) (bool, error) {
	for at := attr.Area; ; {
		if at == subvolume || subvolume == 0 {
			return true, nil
		}
		if at == 0 {
			return false, nil
		}
		a, err := v.SubvolumeRow(at)
		if err != nil || a == nil {
			return false, err
		}
		at = a.Above
	}
}

// Within returns a view that refuses every inode outside a subvolume with EACCES. Paths begin at the subvolume's folder. With the
// number of that folder in a snapshot, the view has only that snapshot.
func (v View) Within(subvolume dfs.Ino) View {
	v.within = subvolume
	return v
}

// Root returns the folder at which paths begin.
func (v View) Root() dfs.Ino {
	if v.within != 0 {
		return v.within
	}
	return dfs.RootIno
}

// Visible refuses an inode outside the view's subvolume, or from before its boundary.
func (v View) Visible(in *row.Inode) error {
	if v.within == 0 || in == nil {
		return nil
	}
	if v.within.IsHidden() && v.SnapshotNumber == 0 {
		return dfs.EACCES
	}
	inside, err := v.Inside(v.within.Real(), &in.Attr)
	if err != nil || !inside {
		return orVerdict(err, dfs.EACCES)
	}
	return v.refuseEarlier(in)
}

// Subvolume says whether a folder is a subvolume, and whether all that it contains has its number.
func (v View) Subvolume(folder dfs.Ino) (is, numbered bool, err error) {
	a, err := v.SubvolumeRow(folder)
	is = a != nil && !a.Gone
	return is, is && !a.Open, err
}

// HasSubvolumes reports whether there is a subvolume.
func (v View) HasSubvolumes() (has bool, err error) {
	err = v.Rows.Scan(row.Key0(row.KindSubvolume), row.Key0(row.KindSubvolume+1), func(_, _ []byte) (bool, error) {
		has = true
		return false, nil
	})
	return has, err
}

// OpenSubvolumes lists the subvolumes of which some content has an old number.
func (v View) OpenSubvolumes() (list []dfs.Ino, err error) {
	err = v.Rows.Scan(row.Key0(row.KindSubvolume), row.Key0(row.KindSubvolume+1), func(k, b []byte) (bool, error) {
		a, err := row.DecodeSubvolume(b)
		if err == nil && a.Open {
			list = append(list, dfs.Ino(row.Number(k, 0)))
		}
		return true, err
	})
	return list, err
}
