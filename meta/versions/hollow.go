package versions

import (
	"cmp"

	"dfs"
	"dfs/meta/row"
)

// Folders stay for the old versions below them, and there can be millions. Listings must not visit those. So a folder without
// keys is marked as hollow, counts in its parent, and leaves the parent's order index. Only buckets with versions can do that:
// elsewhere a mount may have unsent names in the folder.

// LacksKeys reports whether a folder is no key, and has nothing but hollow folders.
func LacksKeys(dir *row.Inode) bool {
	return dir.S3.Digest.ETag == "" && dir.S3.Versions.Hollows == dir.Size && (dir.Size > 0 || dir.S3.Spent)
}

// IsHollow reports whether an entry of a folder has that mark.
func IsHollow(r Reader, dir *row.Inode, e row.Dentry) (bool, error) {
	if dir.S3.Versions.Hollows == 0 || e.Mode != dfs.TypeDir {
		return false, nil
	}
	in, err := inode(r, e.Ino)
	return in != nil && in.S3.Versions.Hollow, err
}

// UncountHollow follows the removal of an entry. If that was a rename, MarkHollow counts it under the new name.
func UncountHollow(dir *row.Inode, e row.Dentry, read func(dfs.Ino) (*row.Inode, error)) error {
	if dir.S3.Versions.Hollows == 0 || e.Mode != dfs.TypeDir {
		return nil
	}
	in, err := read(e.Ino)
	if in != nil && in.S3.Versions.Hollow {
		flipHollow(in, dir)
	}
	return err
}

func flipHollow(dir, parent *row.Inode) {
	if dir.S3.Versions.Hollow = !dir.S3.Versions.Hollow; dir.S3.Versions.Hollow {
		parent.S3.Versions.Hollows++
	} else {
		parent.S3.Versions.Hollows--
	}
}

// MarkHollow ends each command. It updates the marks of the changed folders, and of those above them.
func MarkHollow(r Reader, w Writer, inodes []*row.Inode, read func(dfs.Ino) (*row.Inode, error)) error {
	for _, dir := range inodes {
		for dir.Dirty && hasStaleMark(dir) {
			p := dir.Backlinks[len(dir.Backlinks)-1]
			e, err := entryAt(r, dir, p)
			parent, parentErr := read(p.Folder)
			if err = cmp.Or(err, parentErr); err != nil {
				return err
			} else if e == nil || parent == nil || parent.S3.Versions.Bucket == 0 {
				break
			}
			if flipHollow(dir, parent); p.Hash < parent.S3.Ordered {
				if err := SetOrder(w, parent.Ino, *e, !dir.S3.Versions.Hollow, read); err != nil {
					return err
				}
			}
			if dir = parent; !dir.Dirty { // snapshots ignore the marks
				dir.Dirty, dir.InPlace = true, true
			}
		}
	}
	return nil
}

func hasStaleMark(dir *row.Inode) bool {
	m := &dir.S3.Versions
	return m.Bucket != 0 && m.Bucket != dir.Ino && dir.IsDir() && len(dir.Backlinks) > 0 && m.Hollow != LacksKeys(dir)
}

// SetOrder adds an entry to the order index of a folder, or removes it.
func SetOrder(w Writer, dir dfs.Ino, e row.Dentry, there bool, read func(dfs.Ino) (*row.Inode, error)) error {
	c, ok, err := row.ChildOf(e, read)
	switch {
	case !ok:
		return err
	case there:
		return w.Set(c.Key(dir), row.EncodeNumber(nil, uint64(e.Ino)))
	}
	return w.Delete(c.Key(dir))
}
