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
	gapMax  = 64 // between two numbers of one scan
	passMax = 32 // rows of other numbers in a row, before a search is quicker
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

// Named decodes the row of an inode that an entry leads to. It returns nil if the snapshot lacks the inode.
func (v View) Named(ino dfs.Ino, stored []byte) (*row.Inode, error) {
	in, err := row.DecodeInode(ino, stored)
	if err != nil {
		return nil, err
	}
	if has, err := v.Names(in); !has {
		return nil, err
	}
	return in, nil
}

// Names reports whether an inode has a name in the view.
func (v View) Names(in *row.Inode) (bool, error) {
	if in.Nlink == 0 {
		return false, nil
	}
	return v.covers(in.Area)
}
