package versions

import (
	"dfs"
	"dfs/meta/row"
)

// AreaOf returns the area from which a new subvolume takes an inode. An old version can outlive its own, and then belongs to the next above.
func AreaOf(r Reader, in *row.Inode) (dfs.Ino, error) {
	area := in.Area
	for area != 0 && in.IsOldVersion() {
		if top, err := inode(r, area); err != nil || top != nil && top.Nlink > 0 {
			return area, err
		}
		b, err := r.Get(row.Key1(row.KindArea, uint64(area)))
		if b == nil {
			return 0, err
		}
		a, err := row.DecodeArea(b)
		if err != nil {
			return 0, err
		}
		area = a.Above
	}
	return area, nil
}
