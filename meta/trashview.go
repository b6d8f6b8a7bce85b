package meta

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"dfs"
)

// trashed reads an entry of the trash; ENOENT when there is none.
func (v View) trashed(folder, ino dfs.Ino) (Trashed, error) {
	b, err := v.r.Get(key2(kindTrash, uint64(folder), uint64(ino)))
	if err != nil || b == nil {
		return Trashed{}, orVerdict(err, dfs.ENOENT)
	}
	return decodeTrashed(folder, ino, b)
}

// Trashed returns the entry of an inode in the trash; ENOENT when it is not there.
func (v View) Trashed(ino dfs.Ino) (Trashed, error) {
	in, err := v.stale(ino)
	if err != nil {
		return Trashed{}, err
	}
	return v.trashed(in.trashed, ino)
}

// hasTrash reports whether the trash of a folder has entries.
func (v View) hasTrash(folder dfs.Ino) (bool, error) {
	k, _, err := v.r.Last(key1(kindTrash, uint64(folder)), after(kindTrash, uint64(folder)))
	return k != nil, err
}

// longName is a name of the entry that no other entry has. The newest entry of a name is listed under that name.
func (t *Trashed) longName() string {
	end := fmt.Sprintf("~%s~%d", t.Time.Time().UTC().Format("2006-01-02T15:04:05Z"), t.Ino)
	return t.Name[:min(len(t.Name), dfs.NameMax-len(end))] + end
}

// eachTrashedAs calls fn for the entries that had a name in a folder, the newest first, until it returns false.
func (v View) eachTrashedAs(folder dfs.Ino, name string, fn func(Trashed) bool) error {
	hash := v.hash(name)
	for hi := key2(kindTrashName, uint64(folder), hash+1); ; {
		k, _, err := v.r.Last(key2(kindTrashName, uint64(folder), hash), hi)
		if err != nil || k == nil {
			return err
		}
		hi = bytes.Clone(k)
		t, err := v.trashed(folder, dfs.Ino(number(hi, 3)))
		if err != nil || t.Name == name && !fn(t) {
			return err
		}
	}
}

// trashedAs finds a name in the folder .trash of a folder; ENOENT when there is none.
func (v View) trashedAs(folder dfs.Ino, name string) (found Trashed, err error) {
	if ino, err := strconv.ParseUint(name[strings.LastIndexByte(name, '~')+1:], 10, 64); err == nil {
		if t, err := v.trashed(folder, dfs.Ino(ino)); err == nil && t.longName() == name {
			return t, nil
		}
	}
	err = v.eachTrashedAs(folder, name, func(t Trashed) bool { found = t; return false })
	if found.Ino == 0 {
		err = orVerdict(err, dfs.ENOENT)
	}
	return found, err
}

// TrashEntry is an entry as its folder .trash lists it.
type TrashEntry struct {
	Trashed
	Shown  string // Name for the newest entry of that name
	Cookie uint64
}

// Trash lists at most limit entries of a folder's trash after a cookie.
func (v View) Trash(folder dfs.Ino, cookie uint64, limit int) (list []TrashEntry, err error) {
	err = v.r.Scan(key2(kindTrash, uint64(folder), cookie>>slotBits+1), after(kindTrash, uint64(folder)), func(k, b []byte) (bool, error) {
		t, err := decodeTrashed(folder, dfs.Ino(number(k, 1)), b)
		if err != nil {
			return false, err
		}
		e := TrashEntry{Trashed: t, Shown: t.Name, Cookie: uint64(t.Ino) << slotBits}
		newest, err := v.trashedAs(folder, t.Name)
		if newest.Ino != t.Ino {
			e.Shown = t.longName()
		}
		list = append(list, e)
		return len(list) < limit, err
	})
	return list, err
}

// trashEntries is Trash for a listing.
func (v View) trashEntries(cred *dfs.Cred, folder dfs.Ino, cookie uint64, limit int) (all []dfs.Entry, err error) {
	for len(all) < limit {
		list, err := v.Trash(folder, cookie, limit-len(all))
		if err != nil || len(list) == 0 {
			return all, err
		}
		for _, e := range list {
			cookie = e.Cookie
			in, err := v.stale(e.Ino)
			if err != nil && !errors.Is(err, dfs.EACCES) { // else it was removed before the folder became an area
				return nil, err
			}
			if err == nil && e.Shows(cred, in.UID) {
				all = append(all, dfs.Entry{Name: e.Shown, Ino: e.Ino.In(dfs.SlotTrash), Type: e.Mode, Cookie: e.Cookie})
			}
		}
	}
	return all, nil
}

// EachTrashed calls fn for the entries of all folders in the order in which they are due, until it returns false.
func (v View) EachTrashed(fn func(Trashed) bool) error {
	return v.r.Scan(key0(kindTrashDue), key0(kindTrashDue+1), func(k, _ []byte) (bool, error) {
		t, err := v.Trashed(dfs.Ino(number(k, 1)))
		return err == nil && fn(t), err
	})
}

// readTrash compares the entries of the trash with their inodes and markers.
func (c *checker) readTrash() {
	entries := 0
	c.each(kindTrash, 2, func(k, b []byte) error {
		t, err := decodeTrashed(dfs.Ino(number(k, 0)), dfs.Ino(number(k, 1)), b)
		if err != nil {
			return err
		}
		entries++
		if in, err := c.v.inode(t.Ino); err != nil || in == nil || in.trashed != t.Folder || in.Type() != t.Mode {
			c.ino(t.Ino, "is not what the trash of folder %d says", t.Folder)
		}
		if dir, err := c.v.inode(t.Folder); err != nil || dir == nil || dir.Nlink == 0 && dir.trashed == 0 {
			c.ino(t.Ino, "is in the trash of folder %d, which is gone", t.Folder)
		}
		_, name, due := c.v.trashKeys(&t)
		for _, k := range [...][]byte{name, due} {
			if b, err := c.v.r.Get(k); err != nil || b == nil {
				c.ino(t.Ino, "is in the trash, and not listed under %c", k[0])
			}
		}
		return nil
	})
	names, dues := 0, 0
	c.each(kindTrashName, 4, func(_, _ []byte) error { names++; return nil })
	c.each(kindTrashDue, 2, func(_, _ []byte) error { dues++; return nil })
	if names != entries || dues != entries || c.trashed != entries {
		c.other("the trash has %d entries, %d names, %d times and %d inodes", entries, names, dues, c.trashed)
	}
}
