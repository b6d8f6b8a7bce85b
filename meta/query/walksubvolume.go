package query

import (
	"dfs"
	"dfs/meta"
	"dfs/meta/row"
	"dfs/meta/versions"
)

// EachUnnumbered calls fn with batches of the names in a subvolume whose inodes have the number of the subvolume above, until fn fails.
func EachUnnumbered(v meta.View, folder dfs.Ino, batch int, fn func([]meta.Entrance) error) error {
	a, err := v.SubvolumeRow(folder)
	if err != nil || a == nil {
		return err
	}
	var list []meta.Entrance
	err = walkSubvolume(v, folder, func(dir dfs.Ino, name string, in *row.Inode) error {
		outer, err := v.Outer(in)
		if err == nil && outer == a.Above {
			if list = append(list, meta.Entrance{Folder: dir, Name: name, Ino: in.Ino}); len(list) == batch {
				list, err = nil, fn(list)
			}
		}
		return err
	})
	if err != nil || len(list) == 0 {
		return err
	}
	return fn(list)
}

// EachFileOfSubvolume calls fn for each name of a file in a subvolume, until fn fails.
func EachFileOfSubvolume(v meta.View, folder dfs.Ino, fn func(*row.Inode) error) error {
	return walkSubvolume(v, folder, func(_ dfs.Ino, _ string, in *row.Inode) error {
		if !in.IsFile() || in.Area != folder {
			return nil
		}
		return fn(in)
	})
}

// walkSubvolume calls fn for each name in a subvolume, until it fails. A folder comes before what it contains. The walk
// leaves out what subvolumes within this one contain. Old versions of objects and delete markers come without a name.
func walkSubvolume(v meta.View, folder dfs.Ino, fn func(dir dfs.Ino, name string, in *row.Inode) error) error {
	top, err := v.InodeRow(folder)
	if err != nil || top == nil {
		return err
	}
	removals, err := v.Removals()
	if err != nil {
		return err
	}
	tops := []*row.Inode{top}
	for _, j := range removals { // their rests come back
		if top, err := v.InodeRow(j.Top); err != nil {
			return err
		} else if top != nil && top.Area == folder && top.Ino != folder {
			tops = append(tops, top)
		}
	}
	eachVersion := func(bucket dfs.Ino) error {
		return versions.EachBelow(v.Rows, bucket, func(in *row.Inode) (bool, error) { return true, fn(bucket, "", in) })
	}
	err = eachVersion(folder)
	for i := 0; err == nil && i < len(tops); i++ {
		err = walkTree(v, &Walked{Inode: tops[i]}, func(dir *Walked, name string, in *row.Inode) (_ *Walked, err error) {
			if err := fn(dir.Ino, name, in); err != nil || !in.IsDir() || in.Area == in.Ino {
				return nil, err
			}
			if in.S3.Versions.Rule != nil {
				err = eachVersion(in.Ino)
			}
			return &Walked{Inode: in}, err
		})
	}
	return err
}

// SubvolumePath is meta.View.Path for a subvolume. It reads the other names of the folders above only if the subvolume has moved since its last snapshot,
// and likely lacks a name of its path.
func SubvolumePath(v meta.View, subvolume dfs.Ino, likely ...string) (string, error) {
	_, b, err := v.Rows.Last(row.SubvolumeKey(row.TableSnapshot, uint64(subvolume)), row.SubvolumeKey(row.TableSnapshot, uint64(subvolume)+1))
	if err == nil && b != nil {
		s, err := row.DecodeSnapshot(b)
		if a, walkErr := v.Walk(dfs.RootIno, s.Path); err != nil || walkErr == nil && a.Ino == subvolume {
			return s.Path, err
		}
	}
	if err != nil {
		return "", err
	}
	return v.Path(subvolume, likely...)
}
