package meta

import (
	"cmp"
	"slices"

	"dfs"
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

// eachOf calls fn for the rows of a kind that belong to items, until it returns false or an error. It sorts the items by
// their numbers. fn gets all items with the row's number.
func eachOf[T any](scan scanner, kind byte, items []T, numberOf func(T) uint64, fn func(same []T, k, row []byte) (bool, error)) error {
	slices.SortFunc(items, func(a, b T) int { return cmp.Compare(numberOf(a), numberOf(b)) })
	for end, more := 0, true; len(items) > 0 && more; {
		for end = max(end, 1); end < len(items) && numberOf(items[end])-numberOf(items[end-1]) <= gapMax; {
			end++
		}
		at, next, passed := 0, end, 0
		err := scan(key1(kind, numberOf(items[0])), after(kind, numberOf(items[end-1])), func(k, row []byte) (_ bool, err error) {
			n := number(k, 0)
			for numberOf(items[at]) < n {
				at++
			}
			same := at
			for same < end && numberOf(items[same]) == n {
				same++
			}
			if same > at {
				passed = 0
				more, err = fn(items[at:same], k, row)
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
func (v View) named(ino dfs.Ino, row []byte) (*inode, error) {
	in, err := decodeInode(ino, row)
	if err != nil || in.Nlink == 0 {
		return nil, err
	}
	if has, err := v.covers(in.Area); !has {
		return nil, err
	}
	return in, nil
}

// walked is a folder of a walk.
type walked struct {
	*inode
	up   *walked // nil: it is the top
	name string

	line     int    // for Usage
	depth    uint32 // likewise
	writable bool   // likewise
}

// path returns the path of a name in the folder, from the top.
func (w *walked) path(name string) string {
	for ; w != nil && w.up != nil && len(name) < dfs.PathMax; w = w.up {
		name = w.name + "/" + name
	}
	return name
}

// walk calls visit for each name below a folder, in no order. visit returns the folders to enter, and else nil.
func (v View) walk(top *walked, visit func(dir *walked, name string, in *inode) (*walked, error)) error {
	type found struct {
		ino  dfs.Ino
		dir  *walked
		name string
	}
	todo := []*walked{top}
	var names []found
	readInodes := func() error {
		err := eachOf(v.r.Scan, kindInode, names, func(f found) uint64 { return uint64(f.ino) }, func(same []found, _, row []byte) (bool, error) {
			in, err := v.named(same[0].ino, row)
			for i := 0; i < len(same) && err == nil && in != nil; i++ {
				var dir *walked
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
		err := eachOf(v.r.Scan, kindDentry, dirs, func(w *walked) uint64 { return uint64(w.Ino) }, func(dir []*walked, _, row []byte) (bool, error) {
			list, err := decodeDentries(row)
			for _, e := range list {
				names = append(names, found{e.ino, dir[0], e.name})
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

// firstNames tells the first name of an inode from its further ones.
type firstNames map[dfs.Ino]bool

func (seen firstNames) first(in *inode) bool {
	if in.IsDir() || in.Nlink == 1 {
		return true
	}
	was := seen[in.Ino]
	seen[in.Ino] = true
	return !was
}
