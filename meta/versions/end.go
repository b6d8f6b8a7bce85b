package versions

import (
	"cmp"

	"dfs"
	"dfs/meta/row"
)

// endNamesMax bounds the names that End reads in its one command.
const endNamesMax = 1024

// End notes that no bucket names a folder. It ends the versioning if that has neither versions nor files.
// A larger tree of empty folders loses its rule and keeps its marks, as if versioning were about to begin.
func End(r Reader, w Writer, top *row.Inode, read func(dfs.Ino) (*row.Inode, error)) error {
	left, err := Scan(r, top.Ino, "", "", 1)
	folders, bare, walkErr := bareFolders(r, top)
	switch m := &top.S3.Versions; {
	case err != nil || walkErr != nil:
		return cmp.Or(err, walkErr)
	case len(left) == 0 && bare:
		*m = row.VersionMarks{}
		return unmark(w, folders, read)
	case len(left) == 0 && m.Hollows == top.Size:
		m.Rule = nil
	case m.Rule != nil:
		m.Rule = new(*m.Rule)
		m.Rule.Served = false
	}
	return nil
}

type subfolder struct {
	row.Dentry
	ordered bool // the order index of its parent covers its name
}

// bareFolders lists the marked folders below that of a bucket. It reports false if they have a file, or too many names.
func bareFolders(r Reader, top *row.Inode) (list []subfolder, bare bool, _ error) {
	var names uint64
	for todo := []*row.Inode{top}; len(todo) > 0; todo = todo[1:] {
		dir := todo[0]
		if names += dir.Size; names > endNamesMax {
			return nil, false, nil
		}
		var found []subfolder
		err := r.Scan(row.Key1(row.KindDentry, uint64(dir.Ino)), row.After(row.KindDentry, uint64(dir.Ino)), func(k, b []byte) (bool, error) {
			entries, err := row.DecodeDentries(b)
			for _, e := range entries {
				found = append(found, subfolder{e, row.Number(k, 1) < dir.S3.Ordered})
			}
			return true, err
		})
		if err != nil {
			return nil, false, err
		}
		for _, e := range found {
			if in, err := inode(r, e.Ino); in == nil || in.IsFile() {
				return nil, false, err
			} else if in.IsDir() && in.S3.Versions.Bucket == top.Ino {
				list, todo = append(list, e), append(todo, in)
			}
		}
	}
	return list, true, nil
}

// unmark needs no leases: a mount that still sees a mark only leaves more work to the leader.
func unmark(w Writer, folders []subfolder, read func(dfs.Ino) (*row.Inode, error)) error {
	for _, e := range folders {
		in, err := read(e.Ino)
		if err == nil && e.ordered && in.S3.Versions.Hollow {
			err = SetOrder(w, in.Parent, e.Dentry, true, read)
		}
		if err != nil {
			return err
		}
		in.S3.Versions, in.Dirty, in.InPlace = row.VersionMarks{}, true, true
	}
	return nil
}
