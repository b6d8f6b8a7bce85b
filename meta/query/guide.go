package query

import (
	"cmp"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// Guide has, by folder, the sorted hashes of the names that may differ or lead to a difference. A nil one leads to all names.
type Guide map[dfs.Ino][]uint64

// Knows reports whether the guide has all that differs between two folders. Either may be nil, or no folder.
func (g Guide) Knows(old, now *dfs.Attr) bool {
	return g != nil && old != nil && now != nil && old.IsDir() && old.Ino == now.Ino
}

// ReadDir lists the names of the guide as meta.View.ReadDir does, with attributes. It may pass the limit by the names of one hash.
func (g Guide) ReadDir(v meta.View, dir dfs.Ino, cookie uint64, limit int) (meta.Listing, error) {
	first, _ := slices.BinarySearch(g[dir], cookie>>row.SlotBits+1)
	hashes := g[dir][first:]
	var list []dfs.Entry
	for len(hashes) > 0 && len(list) == 0 { // the caller needs an entry for its next cookie
		var inos []dfs.Ino
		for ; len(hashes) > 0 && len(list) < limit; hashes = hashes[1:] {
			names, err := v.NamesAt(dir, hashes[0])
			if err != nil {
				return meta.Listing{}, err
			}
			for _, e := range names {
				list, inos = append(list, dfs.Entry{Name: e.Name, Ino: e.Ino, Type: e.Mode, Cookie: hashes[0]<<row.SlotBits | uint64(e.Slot)}), append(inos, e.Ino)
			}
		}
		if err := v.ReadInodesAhead(inos); err != nil {
			return meta.Listing{}, err
		}
		for i := range list {
			if in, err := v.InodeRow(list[i].Ino); err != nil {
				return meta.Listing{}, err
			} else if in != nil {
				list[i].Attr = v.AttrOf(in)
			}
		}
		list = slices.DeleteFunc(list, func(e dfs.Entry) bool { return e.Attr.Ino == 0 })
	}
	return meta.Listing{Entries: list, End: len(hashes) == 0}, nil
}

// Skips counts the names in and below a folder of a snapshot that a walk by the guide passes over. listed is how many of its
// names the guide has, and entered the subfolders among those. It ends when stop fails.
func (g Guide) Skips(v meta.View, dir *dfs.Attr, listed, entered uint64, stop func() error) (uint64, error) {
	c := nameCount{v: v, names: dir.Size - listed}
	err := c.addSubfolders(dir.Ino, subfoldersOf(dir)-entered, g[dir.Ino])
	for more := true; more && err == nil; err = cmp.Or(err, stop()) {
		more, err = c.next()
	}
	return c.names, err
}

// nameCount counts the names below some folders, in steps. A folder knows how many names and subfolders it has. So the count
// reads no inode of a file, and no name in a folder without subfolders.
type nameCount struct {
	v       meta.View
	names   uint64
	todo    []dfs.Ino // folders
	counted *dfs.Attr // a folder whose subfolders are not in todo yet
}

func subfoldersOf(dir *dfs.Attr) uint64 { return uint64(max(dir.Nlink, 2) - 2) }

// next takes one step, and reports false if none was left.
func (c *nameCount) next() (more bool, err error) {
	if dir := c.counted; dir != nil {
		c.counted = nil
		return true, c.addSubfolders(dir.Ino, subfoldersOf(dir), nil)
	}
	last := len(c.todo) - 1
	if last < 0 {
		return false, nil
	}
	in, err := c.v.InodeRow(c.todo[last])
	if c.todo = c.todo[:last]; in != nil {
		c.names, c.counted = c.names+in.Size, &in.Attr
	}
	return true, err
}

// addSubfolders finds so many subfolders, apart from those with some sorted hashes.
func (c *nameCount) addSubfolders(dir dfs.Ino, n uint64, except []uint64) error {
	if n == 0 {
		return nil
	}
	want := len(c.todo) + int(n)
	return c.v.Rows.Scan(row.Key1(row.KindDentry, uint64(dir)), row.After(row.KindDentry, uint64(dir)), func(k, b []byte) (bool, error) {
		if _, is := slices.BinarySearch(except, row.Number(k, 1)); is {
			return true, nil
		}
		list, err := row.DecodeDentries(b)
		for _, e := range list {
			if e.Mode == dfs.TypeDir {
				c.todo = append(c.todo, e.Ino)
			}
		}
		return len(c.todo) < want, err
	})
}
