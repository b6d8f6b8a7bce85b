package meta

import (
	"errors"

	"dfs"
)

// This file shows snapshots and the trash as hidden folders: see dfs.Slot.

func isVerdict(err error) bool {
	var verdict dfs.Errno
	return errors.As(err, &verdict)
}

// behind reads the inode that a number shows, and returns the view that has its rows. It fails with ESTALE.
func (v View) behind(ino dfs.Ino) (View, *inode, error) {
	if ino.InSnapshot() {
		s, err := v.inSlot(ino.Slot())
		if err != nil || s.Number == 0 || s.removed {
			return v, nil, orVerdict(err, dfs.ESTALE)
		}
		if ino.Real() == 0 {
			return v.At(s.Number), s.symlink(), nil
		}
		today := v
		today.within = 0
		v = v.At(s.Number)
		v.today = &today
	}
	in, err := v.stale(ino.Real())
	if err == nil && ino.IsHidden() && ino.Slot() == dfs.SlotSnapshots && !in.IsDir() {
		err = dfs.ESTALE
	}
	return v, in, err
}

// symlink is what a time is in a folder .snapshots. As a folder it would have two names, which Linux does not allow.
func (s *Snapshot) symlink() *inode {
	return &inode{target: s.Name, Attr: dfs.Attr{
		Mode: dfs.TypeLink | 0o777, Nlink: 1, Size: uint64(len(s.Name)), Atime: s.Time, Mtime: s.Time, Ctime: s.Time, Btime: s.Time,
	}}
}

// shown returns the attributes of an inode of this view under the number ino.
func (v View) shown(ino dfs.Ino, in *inode) (a dfs.Attr, err error) {
	a = in.Attr
	switch a.Ino = ino; {
	case !ino.IsHidden():
	case ino.InSnapshot():
		a.Change = v.snapshot
		err = v.withhold(in, &a)
	case in.IsDir():
		a.Nlink, a.Size = 1, 0 // find(1) takes 1 for an unknown number of subfolders
		if !ino.InTrash() {
			a.Mode &^= 0o222
		}
	case in.trashed != 0:
		a.Nlink = 1
	default:
		a.Nlink = 0 // it has left the trash, and a program has it open
	}
	return a, err
}

// HiddenFolder returns the folder .snapshots or .trash of a folder. It fails with ENOENT while there can be nothing in it.
func (v View) HiddenFolder(cred dfs.Cred, folder dfs.Ino, name string) (dfs.Attr, error) {
	dir, err := v.lookup(&cred, folder, ".")
	if err != nil {
		return dfs.Attr{}, err
	}
	rules, err := v.Rules()
	switch {
	case err != nil || dir.Nlink == 0:
	case name == dfs.SnapshotsName && rules&dfs.RuleSnapshots != 0:
		return v.shown(folder.In(dfs.SlotSnapshots), dir)
	case name == dfs.TrashName && rules&dfs.RuleTrash != 0:
		rule, ruleErr := v.TrashRuleOf(folder)
		has, hasErr := v.hasTrash(folder)
		if err = errors.Join(ruleErr, hasErr); err == nil && (has || rule.Keep > 0) {
			return v.shown(folder.In(dfs.SlotTrash), dir)
		}
	}
	return dfs.Attr{}, orVerdict(err, dfs.ENOENT)
}

// lookupHidden is Lookup in a hidden folder.
func (v View) lookupHidden(cred *dfs.Cred, parent dfs.Ino, name string) (dfs.Attr, error) {
	rows, dir, err := v.behind(parent)
	if err != nil {
		return dfs.Attr{}, err
	}
	if parent.InSnapshot() {
		in, err := rows.lookup(cred, dir.Ino, name)
		if err != nil {
			return dfs.Attr{}, err
		}
		return rows.shown(in.Ino.In(parent.Slot()), in)
	}
	if _, err := v.lookup(cred, dir.Ino, "."); err != nil {
		return dfs.Attr{}, err
	}
	if parent.InTrash() {
		t, err := v.trashedAs(dir.Ino, name)
		if err != nil {
			return dfs.Attr{}, err
		}
		a, err := v.GetAttr(t.Ino.In(dfs.SlotTrash))
		if err == nil && !t.Shows(cred, a.UID) {
			return dfs.Attr{}, dfs.EACCES
		}
		return a, err
	}
	s, err := v.SnapshotNamed(name)
	if err != nil {
		return dfs.Attr{}, err
	}
	a, err := v.GetAttr(dir.Ino.In(s.Slot()))
	if errors.Is(err, dfs.ESTALE) {
		return dfs.Attr{}, dfs.ENOENT // the folder is younger
	}
	if err == nil && s.Name != name {
		return v.GetAttr(dfs.Ino(0).In(s.Slot()))
	}
	return a, err
}

// listHidden is ReadDir in a hidden folder, with attributes.
func (v View) listHidden(cred *dfs.Cred, ino dfs.Ino, cookie uint64, limit int) (Listing, error) {
	rows, dir, err := v.behind(ino)
	if err == nil && !dir.IsDir() {
		err = dfs.ENOTDIR
	}
	if err == nil {
		err = rows.may(dir, cred, mayRead)
	}
	if err != nil {
		return Listing{}, err
	}
	l := Listing{Parent: dir.Ino, End: true}
	var all []dfs.Entry
	switch {
	case ino.InSnapshot():
		l, err = rows.ReadDir(*cred, dir.Ino, cookie, limit, false)
		if all, l.Entries, l.Parent = l.Entries, nil, l.Parent.In(ino.Slot()); dir.Ino == v.root() {
			l.Parent = dir.Ino.In(dfs.SlotSnapshots)
		}
		for i := range all {
			all[i].Ino = all[i].Ino.In(ino.Slot())
		}
	case ino.InTrash():
		all, err = v.trashEntries(cred, dir.Ino, cookie, limit+1)
	default:
		all, err = v.snapshotEntries(dir.Ino, cookie)
	}
	for _, e := range all {
		if err != nil || len(l.Entries) == limit {
			l.End = false
			break
		}
		if e.Attr, err = v.GetAttr(e.Ino); err == nil {
			l.Entries = append(l.Entries, e)
		} else if isVerdict(err) { // the snapshot is older than the folder, or than its area
			err = nil
		}
	}
	return l, err
}

// snapshotEntries lists the entries that a folder .snapshots may have.
func (v View) snapshotEntries(folder dfs.Ino, cookie uint64) (all []dfs.Entry, err error) {
	list, err := v.Snapshots()
	for _, s := range list {
		if place := s.Number << slotBits; place > cookie {
			all = append(all, dfs.Entry{Name: s.Name, Ino: folder.In(s.Slot()), Type: dfs.TypeDir, Cookie: place})
		}
	}
	return all, err
}
