package meta

import (
	"encoding/binary"
	"errors"
	"fmt"

	"dfs"
)

// An area is a folder, with all that is below it, that has a quota or its own history, or to which certificates can be limited.
// Each inode has the number of the
// nearest area above it, so one comparison decides whether a session may see the inode. Areas may contain other areas.
//
// Names cannot move or lead from one area to another. So what an area contains keeps its number.

// area is the row of an area.
type area struct {
	above dfs.Ino // the next area above; 0: there is none
	open  bool    // the leader has not numbered yet all that it contains
	gone  bool    // the folder is gone, or its border. Files without a name may still count for the quotas above it
	whole bool    // each inode that has a name and counts for it has a name in its tree. Only level 9 knows that
}

// Flags of the row of an area.
const (
	areaOpen = 1 << iota
	areaGone
	areaWhole
)

func (a *area) encode(b []byte) []byte {
	var flags byte
	if a.open {
		flags |= areaOpen
	}
	if a.gone {
		flags |= areaGone
	}
	if a.whole {
		flags |= areaWhole
	}
	return binary.AppendUvarint(append(b, rowVersion, flags), uint64(a.above))
}

func decodeArea(b []byte) (*area, error) {
	d := decode("area", b)
	flags := d.Byte()
	if flags&^(areaOpen|areaGone|areaWhole) != 0 {
		d.Fail(fmt.Errorf("unknown flags %#x", flags))
	}
	return &area{open: flags&areaOpen != 0, gone: flags&areaGone != 0, whole: flags&areaWhole != 0, above: dfs.Ino(d.Uvarint())}, d.Done()
}

func (v View) area(folder dfs.Ino) (*area, error) {
	b, err := v.r.Get(key1(kindArea, uint64(folder)))
	if err != nil || b == nil {
		return nil, err
	}
	return decodeArea(b)
}

// Entrance is a name that leads to an inode in an area.
type Entrance struct {
	Folder dfs.Ino
	Name   string
	Ino    dfs.Ino
}

// PutArea makes a folder an area, or numbers inodes in it. It skips names that lead to another inode by now, and inodes
// that another area has. Done says that all is numbered.
type PutArea struct {
	Ino     dfs.Ino
	Entries []Entrance
	Done    bool
}

func (o *PutArea) apply(tx *tx) (Reply, error) {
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
	a, err := tx.v.area(o.Ino)
	if err != nil {
		return Reply{}, err
	}
	if a == nil || a.gone { // it had a border before
		if busy, err := tx.memo.opened.any(tx.v); err != nil || busy {
			return Reply{}, orVerdict(err, dfs.EBUSY) // what is above or below may get its number just now
		}
		a = &area{above: top.Area, open: true, whole: tx.memo.level >= 9}
		tx.memo.opened.list = append(tx.memo.opened.list, o.Ino)
		delete(tx.memo.areas, o.Ino)
		top.enter(o.Ino)
	}
	whole := a.whole
	for _, e := range o.Entries {
		if err := tx.number(o.Ino, a, e); err != nil {
			return Reply{}, err
		}
	}
	if a.open && o.Done {
		if err := tx.noteReady(o.Ino); err != nil {
			return Reply{}, err
		}
	}
	if whole && !a.whole {
		if err := tx.breach(a.above); err != nil {
			return Reply{}, err
		}
	}
	a.open = a.open && !o.Done
	return tx.attr(top), tx.t.Set(key1(kindArea, uint64(o.Ino)), a.encode(nil))
}

// openedAreas has all areas that are open, and some that were. So a new area does not read the rows of all others.
type openedAreas struct {
	loaded bool
	list   []dfs.Ino
}

// any reports whether an area is open.
func (o *openedAreas) any(v View) (open bool, err error) {
	if !o.loaded {
		o.list, err = v.OpenAreas()
		o.loaded = err == nil
	}
	for ; err == nil && len(o.list) > 0; o.list = o.list[1:] {
		if a, err := v.area(o.list[0]); err != nil || a != nil && a.open {
			return true, err
		}
	}
	return false, err
}

// breach notes that an inode of an area may come to have names only outside of it, and of the areas above.
func (tx *tx) breach(folder dfs.Ino) error {
	for folder != 0 {
		a, err := tx.v.area(folder)
		if err != nil || a == nil || !a.whole {
			return err
		}
		a.whole = false
		if err := tx.t.Set(key1(kindArea, uint64(folder)), a.encode(nil)); err != nil {
			return err
		}
		folder = a.above
	}
	return nil
}

// endArea removes the area and the quota of a folder that is being freed.
func (tx *tx) endArea(folder *inode) error {
	if folder.Area != folder.Ino {
		return nil
	}
	if err := tx.endLimit(folder.Ino); err != nil {
		return err
	}
	k := key1(kindArea, uint64(folder.Ino))
	if err := tx.dropAreaRows(folder.Ino); err != nil {
		return err
	}
	if tx.memo.rules&dfs.RuleQuotas == 0 && tx.memo.level < areaLevel {
		return tx.t.Delete(k)
	}
	a, err := tx.v.area(folder.Ino)
	if err == nil {
		err = tx.dropQuota(QuotaID{FolderQuota, uint64(folder.Ino)})
	}
	if err != nil || a == nil || a.above == 0 {
		return errors.Join(err, tx.t.Delete(k))
	}
	return tx.t.Set(k, (&area{above: a.above, gone: true}).encode(nil))
}

// enter gives the inode to an area. Its times stay.
func (in *inode) enter(folder dfs.Ino) {
	in.Area = folder
	in.Change++
	in.dirty = true
}

// number gives an inode to an area, if the area above has it.
func (tx *tx) number(folder dfs.Ino, a *area, e Entrance) error {
	dir, err := tx.inode(e.Folder)
	if err != nil || dir == nil || !dir.IsDir() || dir.Area != folder {
		return err
	}
	b, err := tx.v.bucket(e.Folder, e.Name)
	if err != nil {
		return err
	}
	if i := b.find(e.Name); i < 0 || b.list[i].ino != e.Ino {
		return nil
	}
	in, err := tx.inode(e.Ino)
	if err != nil || in == nil {
		return err
	}
	if in.Area == in.Ino { // an area within this one
		inner, err := tx.v.area(in.Ino)
		if err != nil || inner == nil || inner.above != a.above {
			return err
		}
		inner.above, a.whole = folder, a.whole && inner.whole
		return errors.Join(tx.nestArea(in.Ino, folder), tx.t.Set(key1(kindArea, uint64(in.Ino)), inner.encode(nil)))
	}
	if in.Area == a.above {
		a.whole = a.whole && (in.IsDir() || in.Nlink == 1)
		in.enter(folder)
	}
	return nil
}

// outer returns the area of the folder that an inode is in.
func (v View) outer(in *inode) (dfs.Ino, error) {
	if in.Area != in.Ino {
		return in.Area, nil
	}
	a, err := v.area(in.Ino)
	if err != nil || a == nil {
		return 0, err
	}
	return a.above, nil
}

// mayMove refuses to move an inode from one area to another. rename(2) fails in the same way between two file systems,
// and mv(1) then copies.
func (tx *tx) mayMove(in, from, to *inode) error {
	if from == to {
		return nil
	}
	if tx.memo.level >= 9 && !in.IsDir() && from.Area == to.Area && in.Area != to.Area {
		// A hard link from before the border has given the file to another area.
		if a, err := tx.v.area(in.Area); err != nil || a == nil || !a.open {
			return err
		}
	}
	own, err := tx.v.outer(in)
	if err != nil || own == to.Area {
		return err
	}
	return tx.mayCross(own, to.Area, from, to)
}

// mayCross allows a step between an area and the one above it while the leader is numbering what is in both folders. The
// leader looks again until it finds no inode with an old number.
func (tx *tx) mayCross(one, other dfs.Ino, folders ...*inode) error {
	for _, inner := range [...]dfs.Ino{one, other} {
		a, err := tx.v.area(inner)
		if err != nil {
			return err
		}
		if a == nil || !a.open || a.above != one && a.above != other {
			continue
		}
		top, all := &inode{Attr: dfs.Attr{Ino: inner}}, true
		for _, dir := range folders {
			above, err := tx.isAbove(top, dir)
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

// Inside reports whether an inode with these attributes is in an area, at any depth. Area 0 is the whole file system.
func (v View) Inside(area dfs.Ino, attr *dfs.Attr) (bool, error) {
	for at := attr.Area; ; {
		if at == area || area == 0 {
			return true, nil
		}
		if at == 0 {
			return false, nil
		}
		a, err := v.area(at)
		if err != nil || a == nil {
			return false, err
		}
		at = a.above
	}
}

// Within returns a view that refuses every inode outside an area with EACCES. Paths begin at the area's folder. With the
// number of that folder in a snapshot, the view has only that snapshot.
func (v View) Within(area dfs.Ino) View {
	v.within = area
	return v
}

// root returns the folder at which paths begin.
func (v View) root() dfs.Ino {
	if v.within != 0 {
		return v.within
	}
	return dfs.RootIno
}

// visible refuses an inode outside the view's area.
func (v View) visible(in *inode) error {
	if v.within == 0 || in == nil {
		return nil
	}
	if v.within.IsHidden() && v.snapshot == 0 {
		return dfs.EACCES
	}
	inside, err := v.Inside(v.within.Real(), &in.Attr)
	if err == nil && !inside {
		err = dfs.EACCES
	}
	return err
}

// Area says whether a folder is an area, and whether all that it contains has its number.
func (v View) Area(folder dfs.Ino) (is, numbered bool, err error) {
	a, err := v.area(folder)
	is = a != nil && !a.gone
	return is, is && !a.open, err
}

// HasAreas reports whether there is an area.
func (v View) HasAreas() (has bool, err error) {
	err = v.r.Scan(key0(kindArea), key0(kindArea+1), func(_, _ []byte) (bool, error) {
		has = true
		return false, nil
	})
	return has, err
}

// OpenAreas lists the areas of which some content has an old number.
func (v View) OpenAreas() (list []dfs.Ino, err error) {
	err = v.r.Scan(key0(kindArea), key0(kindArea+1), func(k, b []byte) (bool, error) {
		a, err := decodeArea(b)
		if err == nil && a.open {
			list = append(list, dfs.Ino(number(k, 0)))
		}
		return true, err
	})
	return list, err
}

// Unnumbered lists at most limit names in an area whose inodes have the number of the area above.
func (v View) Unnumbered(folder dfs.Ino, limit int) (list []Entrance, err error) {
	a, err := v.area(folder)
	if err != nil || a == nil {
		return nil, err
	}
	err = v.walkArea(folder, func(dir dfs.Ino, name string, in *inode) (bool, error) {
		outer, err := v.outer(in)
		if err == nil && outer == a.above {
			list = append(list, Entrance{Folder: dir, Name: name, Ino: in.Ino})
		}
		return len(list) < limit, err
	})
	return list, err
}

// EachPacked calls fn for the extents of an area's files that may share their record with other files, until fn fails.
func (v View) EachPacked(folder dfs.Ino, fn func(dfs.FileExtent) error) error {
	return v.walkArea(folder, func(_ dfs.Ino, _ string, in *inode) (bool, error) {
		if !in.IsFile() || in.Area != folder {
			return true, nil
		}
		return true, v.EachPackedOf(in.Ino, folder, fn)
	})
}

// EachPackedOf is EachPacked for one file of the area.
func (v View) EachPackedOf(file, folder dfs.Ino, fn func(dfs.FileExtent) error) error {
	return v.EachExtentOf(file, func(e dfs.Extent) error {
		if e.Start == 0 && e.Len == e.RecordLen {
			return nil
		}
		return fn(dfs.FileExtent{Ino: file, Extent: e, Area: folder})
	})
}

// walkArea calls fn for each name in an area, until it returns false. A folder comes before what it contains. The walk
// leaves out what areas within this one contain.
func (v View) walkArea(folder dfs.Ino, fn func(dir dfs.Ino, name string, in *inode) (more bool, err error)) error {
	more := true
	for todo := []dfs.Ino{folder}; len(todo) > 0 && more; {
		dir := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		err := v.r.Scan(key1(kindDentry, uint64(dir)), after(kindDentry, uint64(dir)), func(_, b []byte) (bool, error) {
			names, err := decodeDentries(b)
			if err != nil {
				return false, err
			}
			for _, e := range names {
				in, err := v.inode(e.ino)
				if err == nil && in == nil {
					err = fmt.Errorf("meta: entry %q leads to inode %d, which has no row", e.name, e.ino)
				}
				if err != nil {
					return false, err
				}
				if more, err = fn(dir, e.name, in); err != nil || !more {
					return false, err
				}
				if in.IsDir() && in.Area != in.Ino {
					todo = append(todo, in.Ino)
				}
			}
			return true, nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readAreas checks the rows of areas.
func (c *checker) readAreas() {
	c.each(kindArea, 1, func(k, b []byte) error {
		folder := dfs.Ino(number(k, 0))
		if a, err := decodeArea(b); err != nil || a.gone {
			return err
		}
		in, err := c.v.inode(folder)
		if err == nil && (in == nil || !in.IsDir() || in.Area != folder) {
			c.ino(folder, "is an area, and no folder with its own number")
		}
		return err
	})
}
