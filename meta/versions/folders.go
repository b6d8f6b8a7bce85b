package versions

import (
	"cmp"

	"dfs"
	"dfs/meta/row"
)

// Folders lists the folders that have old versions or delete markers, also if no bucket names them any more. It reads one row of each.
func Folders(r Reader) (list []dfs.Ino, err error) {
	for from := row.Key0(row.KindVersion); from != nil && err == nil; {
		var next []byte
		err = r.Scan(from, row.Key0(row.KindVersion+1), func(k, _ []byte) (bool, error) {
			list, next = append(list, dfs.Ino(row.Number(k, 0))), row.After(row.KindVersion, row.Number(k, 0))
			return false, nil
		})
		from = next
	}
	return list, err
}

// EachBelow calls fn with the inodes of the old versions and delete markers whose keys lead through a folder, while fn wants more.
func EachBelow(r Reader, folder dfs.Ino, fn func(*row.Inode) (more bool, err error)) error {
	dir, err := inode(r, folder)
	if dir == nil {
		return err
	}
	k, err := At(r, dir, "")
	if k == nil {
		return err
	}
	return Each(r, k.Bucket, k.Text, "", func(o *row.OldVersion) (bool, error) {
		in, err := inode(r, cmp.Or(o.Ino, o.Marker))
		if in == nil {
			return err == nil, err
		}
		return fn(in)
	})
}
