package query

import (
	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// Paths finds a path from the root to each of some inodes. It leaves out those without a name. It reads all
// entries.
func Paths(v meta.View, inodes map[dfs.Ino]bool) (map[dfs.Ino]string, error) {
	type place struct {
		dir  dfs.Ino
		name string
	}
	found := map[dfs.Ino]place{}
	err := v.Rows.Scan(row.Key0(row.KindDentry), row.Key0(row.KindDentry+1), func(k, b []byte) (bool, error) {
		list, err := row.DecodeDentries(b)
		for _, e := range list {
			if inodes[e.Ino] {
				found[e.Ino] = place{dfs.Ino(row.Number(k, 0)), e.Name}
			}
		}
		return true, err
	})
	out := map[dfs.Ino]string{}
	dirs := map[dfs.Ino]string{dfs.RootIno: "/"}
	for ino, p := range found {
		dir, derr := v.DirPath(p.dir, dirs)
		if derr != nil {
			return nil, derr
		}
		if dir != "" {
			out[ino] = dir + p.name
		}
	}
	if inodes[dfs.RootIno] {
		out[dfs.RootIno] = "/"
	}
	return out, err
}

// FolderPaths is Path for many folders. It reads the names of each of their parents once.
func FolderPaths(v meta.View, folders []dfs.Ino) (map[dfs.Ino]string, error) {
	paths, parents, known := map[dfs.Ino]string{}, map[dfs.Ino]bool{}, map[dfs.Ino]string{dfs.RootIno: "/"}
	for _, folder := range folders {
		in, err := v.InodeRow(folder)
		if err != nil {
			return nil, err
		}
		if paths[folder] = known[folder]; in != nil && in.Nlink > 0 {
			parents[in.Parent] = true
		}
	}
	for parent := range parents {
		top, err := v.DirPath(parent, known)
		if err != nil {
			return nil, err
		}
		err = v.Rows.Scan(row.Key1(row.KindDentry, uint64(parent)), row.After(row.KindDentry, uint64(parent)), func(_, b []byte) (bool, error) {
			list, err := row.DecodeDentries(b)
			for _, e := range list {
				if _, wanted := paths[e.Ino]; wanted {
					paths[e.Ino] = top + e.Name
				}
			}
			return true, err
		})
		if err != nil {
			return nil, err
		}
	}
	return paths, nil
}

// Tree calls fn for the inodes of a folder tree, or for a file, until fn fails. It calls fn once for each name of
// an inode.
func Tree(v meta.View, top dfs.Ino, fn func(ino dfs.Ino, dir bool) error) error {
	in, err := v.ExistingInode(top)
	if err != nil {
		return err
	}
	for todo, dirs := []dfs.Ino{top}, in.IsDir(); len(todo) > 0; {
		at := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if err := fn(at, dirs); err != nil || !dirs {
			return err
		}
		err := v.Rows.Scan(row.Key1(row.KindDentry, uint64(at)), row.After(row.KindDentry, uint64(at)), func(_, b []byte) (bool, error) {
			list, err := row.DecodeDentries(b)
			for _, e := range list {
				if e.Mode == dfs.TypeDir {
					todo = append(todo, e.Ino)
				} else if err := fn(e.Ino, false); err != nil {
					return false, err
				}
			}
			return true, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Strange returns those of a server's chunks whose numbers no session was ever given. No session of this cluster
// can have written them.
func Strange(v meta.View, chunks []dfs.ChunkID) (list []dfs.ChunkID, err error) {
	c, err := v.CountersRow()
	if err != nil {
		return nil, err
	}
	for _, id := range chunks {
		if id.Seq() >= c.NextChunk || !id.Layout().Valid() {
			list = append(list, id)
		}
	}
	return list, nil
}
