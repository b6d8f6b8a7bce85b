package meta

import (
	"fmt"

	"dfs"
	"dfs/meta/row"
)

// Listing is a part of a folder.
type Listing struct {
	Entries []dfs.Entry // without "." and ".."
	End     bool        // there are no more entries
	Parent  dfs.Ino     // for ".."; of the root, the root
}

// ReadDir lists a folder after cookie (0: from the beginning), at most limit entries, with attributes when plus.
//
// Entries come in the order of the hash of their names. So a listing continues at the right place however the
// folder changes, and shows each lasting entry exactly once. Cookies are at least 256 and fit in 63 bits.
func (v View) ReadDir(cred dfs.Cred, ino dfs.Ino, cookie uint64, limit int, plus bool) (Listing, error) {
	if ino.IsHidden() {
		return v.listHidden(&cred, ino, cookie, limit)
	}
	dir, err := v.ExistingInode(ino)
	if err != nil {
		return Listing{}, err
	}
	if !dir.IsDir() {
		return Listing{}, dfs.ENOTDIR
	}
	if err := v.May(dir, &cred, MayRead); err != nil {
		return Listing{}, err
	}
	l := Listing{End: true, Parent: dir.Parent}
	if cookie >= 1<<63 {
		return l, nil
	}
	lo := row.Key2(row.KindDentry, uint64(ino), cookie>>row.SlotBits)
	err = v.Rows.Scan(lo, row.After(row.KindDentry, uint64(ino)), func(k, b []byte) (bool, error) {
		list, err := row.DecodeDentries(b)
		if err != nil {
			return false, err
		}
		for i := range list {
			e := dfs.Entry{
				Name: list[i].Name, Ino: list[i].Ino, Type: list[i].Mode,
				Cookie: row.Number(k, 1)<<row.SlotBits | uint64(list[i].Slot),
			}
			switch {
			case e.Cookie <= cookie:
			case v.SnapshotNumber != 0 && v.Purged(e.Ino):
			case len(l.Entries) >= limit:
				l.End = false
				return false, nil
			default:
				l.Entries = append(l.Entries, e)
			}
		}
		return true, nil
	})
	if err != nil || !plus {
		return l, err
	}
	for i := range l.Entries {
		e := &l.Entries[i]
		in, err := v.InodeRow(e.Ino)
		if err != nil {
			return Listing{}, err
		}
		if in == nil {
			return Listing{}, fmt.Errorf("meta: entry %q leads to inode %d, which has no row", e.Name, e.Ino)
		}
		e.Attr = v.AttrOf(in)
	}
	return l, nil
}

// NamesAt returns the names of a folder that have one hash.
func (v View) NamesAt(folder dfs.Ino, hash uint64) ([]row.Dentry, error) {
	b, err := v.get(row.Key2(row.KindDentry, uint64(folder), hash))
	if b == nil {
		return nil, err
	}
	return row.DecodeDentries(b)
}

// CookieNear returns the cookie of a name, or one just below it if names of the folder have the same hash.
func CookieNear(name string) uint64 { return row.HashName(name) << row.SlotBits }
