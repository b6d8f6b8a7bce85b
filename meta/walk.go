package meta

import (
	"cmp"
	"slices"

	"dfs"
	"dfs/meta/row"
)

// This file reads the rows of many inodes at once. A scan passes a row much faster than a search finds one,
// and the inodes of a tree mostly have neighbouring numbers.

// scanner is Reader.Scan.
type scanner func(lo, hi []byte, fn func(k, row []byte) (bool, error)) error

// Bounds of reading many inodes.
const (
	gapMax     = 64      // between two numbers of one scan
	passMax    = 32      // rows of other numbers in a row, before a search is quicker
	walkNames  = 1 << 17 // that a walk sorts at once
	walkFolder = 1 << 12 // folders whose names it reads at once
)

// EachOf calls fn for the rows of a kind that belong to items, until it returns false or an error. It sorts the items by
// their numbers. fn gets all items with the row's number.
func EachOf[T any](scan scanner, kind byte, items []T, numberOf func(T) uint64, fn func(same []T, k, row []byte) (bool, error)) error {
	slices.SortFunc(items, func(a, b T) int { return cmp.Compare(numberOf(a), numberOf(b)) })
	for end, more := 0, true; len(items) > 0 && more; {
		for end = max(end, 1); end < len(items) && numberOf(items[end])-numberOf(items[end-1]) <= gapMax; {
			end++
		}
		at, next, passed := 0, end, 0
		err := scan(row.Key1(kind, numberOf(items[0])), row.After(kind, numberOf(items[end-1])), func(k, stored []byte) (_ bool, err error) {
			n := row.Number(k, 0)
			for numberOf(items[at]) < n {
				at++
			}
			same := at
			for same < end && numberOf(items[same]) == n {
				same++
			}
			if same > at {
				passed = 0
				more, err = fn(items[at:same], k, stored)
			} else if passed++; passed > passMax {
				next = at
				return false, nil
			}
			return more, err
		})
		if err != nil {
			return err
		}
		items, end = items[next:], end-next
	}
	return nil
}

// named decodes the row of an inode that an entry leads to. It returns nil if the snapshot lacks the inode.
func (v View) named(ino dfs.Ino, stored []byte) (*row.Inode, error) {
	in, err := row.DecodeInode(ino, stored)
	if err != nil || in.Nlink == 0 {
		return nil, err
	}
	if has, err := v.covers(in.Area); !has {
		return nil, err
	}
	return in, nil
}

// Walked is a folder of a walk.
type Walked struct {
	*row.Inode
	Up   *Walked // nil: it is the top
	Name string

	Line     int    // for Usage
	Depth    uint32 // likewise
	Writable bool   // likewise
}

// Path returns the path of a name in the folder, from the top.
func (w *Walked) Path(name string) string {
	for ; w != nil && w.Up != nil && len(name) < dfs.PathMax; w = w.Up {
		name = w.Name + "/" + name
	}
	return name
}

// WalkTree calls visit for each name below a folder, in no order. visit returns the folders to enter, and else nil.
func (v View) WalkTree(top *Walked, visit func(dir *Walked, name string, in *row.Inode) (*Walked, error)) error {
	type found struct {
		ino  dfs.Ino
		dir  *Walked
		name string
	}
	todo := []*Walked{top}
	var names []found
	readInodes := func() error {
		err := EachOf(v.Rows.Scan, row.KindInode, names, func(f found) uint64 { return uint64(f.ino) }, func(same []found, _, row []byte) (bool, error) {
			in, err := v.named(same[0].ino, row)
			for i := 0; i < len(same) && err == nil && in != nil; i++ {
				var dir *Walked
				if dir, err = visit(same[i].dir, same[i].name, in); dir != nil {
					todo = append(todo, dir)
				}
			}
			return true, err
		})
		names = names[:0]
		return err
	}
	for len(todo) > 0 {
		rest := max(len(todo)-walkFolder, 0)
		dirs := slices.Clone(todo[rest:])
		todo = todo[:rest]
		entries := uint64(0)
		for _, dir := range dirs {
			entries += dir.Size
		}
		names = slices.Grow(names, int(min(entries, walkNames))) // to grow it name by name would cost a fifth of the walk
		err := EachOf(v.Rows.Scan, row.KindDentry, dirs, func(w *Walked) uint64 { return uint64(w.Ino) }, func(dir []*Walked, _, stored []byte) (bool, error) {
			list, err := row.DecodeDentries(stored)
			for _, e := range list {
				names = append(names, found{e.Ino, dir[0], e.Name})
			}
			if err == nil && len(names) >= walkNames {
				err = readInodes()
			}
			return true, err
		})
		if err = cmp.Or(err, readInodes()); err != nil {
			return err
		}
	}
	return nil
}

// FirstNames tells the first name of an inode from its further ones.
type FirstNames map[dfs.Ino]bool

// First reports whether the walk meets an inode for the first time.
func (seen FirstNames) First(in *row.Inode) bool {
	if in.IsDir() || in.Nlink == 1 {
		return true
	}
	was := seen[in.Ino]
	seen[in.Ino] = true
	return !was
}
