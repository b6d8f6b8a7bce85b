package query

import (
	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// EachTrashed calls fn for the entries of all folders in the order in which they are due, until it returns false.
func EachTrashed(v meta.View, fn func(meta.Trashed) bool) error {
	return v.Rows.Scan(row.Key0(row.KindTrashDue), row.Key0(row.KindTrashDue+1), func(k, _ []byte) (bool, error) {
		t, err := v.Trashed(dfs.Ino(row.Number(k, 1)))
		return err == nil && fn(t), err
	})
}
