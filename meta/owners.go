package meta

import (
	"strings"

	"dfs"
)

// Check is Check of the table that v reads.
func (v View) Check() []Problem { return check(v) }

// Paths finds a path from the root to each of some inodes. It leaves out those without a name. It reads all
// entries.
func (v View) Paths(inodes map[dfs.Ino]bool) (map[dfs.Ino]string, error) {
	type place struct {
		dir  dfs.Ino
		name string
	}
	found := map[dfs.Ino]place{}
	err := v.r.Scan(key0(kindDentry), key0(kindDentry+1), func(k, b []byte) (bool, error) {
		list, err := decodeDentries(b)
		for _, e := range list {
			if inodes[e.ino] {
				found[e.ino] = place{dfs.Ino(number(k, 0)), e.name}
			}
		}
		return true, err
	})
	out := map[dfs.Ino]string{}
	dirs := map[dfs.Ino]string{dfs.RootIno: "/"}
	for ino, p := range found {
		dir, derr := v.dirPath(p.dir, dirs)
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

// Path returns the path of a folder from the root; empty when it has none. It tries the likely names before it reads all names of a folder.
func (v View) Path(folder dfs.Ino, likely ...string) (string, error) {
	path, err := v.dirPath(folder, map[dfs.Ino]string{dfs.RootIno: "/"}, likely...)
	if path != "/" {
		path = strings.TrimSuffix(path, "/")
	}
	return path, err
}

// FolderPaths is Path for many folders. It reads the names of each of their parents once.
func (v View) FolderPaths(folders []dfs.Ino) (map[dfs.Ino]string, error) {
	paths, parents, known := map[dfs.Ino]string{}, map[dfs.Ino]bool{}, map[dfs.Ino]string{dfs.RootIno: "/"}
	for _, folder := range folders {
		in, err := v.inode(folder)
		if err != nil {
			return nil, err
		}
		if paths[folder] = known[folder]; in != nil && in.Nlink > 0 {
			parents[in.parent] = true
		}
	}
	for parent := range parents {
		top, err := v.dirPath(parent, known)
		if err != nil {
			return nil, err
		}
		err = v.r.Scan(key1(kindDentry, uint64(parent)), after(kindDentry, uint64(parent)), func(_, b []byte) (bool, error) {
			list, err := decodeDentries(b)
			for _, e := range list {
				if _, wanted := paths[e.ino]; wanted {
					paths[e.ino] = top + e.name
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

// dirPath returns the path of a folder, with a final slash; empty when it has none. known has the paths found
// before.
func (v View) dirPath(dir dfs.Ino, known map[dfs.Ino]string, likely ...string) (string, error) {
	var chain []dfs.Ino
	var names []string
	at := dir
	for known[at] == "" {
		in, err := v.inode(at)
		if err != nil {
			return "", err
		}
		if in == nil || in.parent == 0 || len(chain) > dfs.PathMax {
			return "", nil
		}
		name, err := v.nameIn(in.parent, at, likely...)
		if err != nil || name == "" {
			return "", err
		}
		chain, names = append(chain, at), append(names, name)
		at = in.parent
	}
	path := known[at]
	for i := len(chain) - 1; i >= 0; i-- {
		path += names[i] + "/"
		known[chain[i]] = path
	}
	return path, nil
}

// nameIn returns the name of an inode in a folder; empty when it has none there.
func (v View) nameIn(dir, ino dfs.Ino, likely ...string) (name string, err error) {
	for _, name := range likely {
		b, err := v.bucket(dir, name)
		if err != nil {
			return "", err
		}
		if i := b.find(name); i >= 0 && b.list[i].ino == ino {
			return name, nil
		}
	}
	err = v.r.Scan(key1(kindDentry, uint64(dir)), after(kindDentry, uint64(dir)), func(_, b []byte) (bool, error) {
		list, err := decodeDentries(b)
		for _, e := range list {
			if e.ino == ino {
				name = e.name
			}
		}
		return name == "", err
	})
	return name, err
}

// Tree calls fn for the inodes of a folder tree, or for a file, until fn fails. It calls fn once for each name of
// an inode.
func (v View) Tree(top dfs.Ino, fn func(ino dfs.Ino, dir bool) error) error {
	in, err := v.stale(top)
	if err != nil {
		return err
	}
	for todo, dirs := []dfs.Ino{top}, in.IsDir(); len(todo) > 0; {
		at := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if err := fn(at, dirs); err != nil || !dirs {
			return err
		}
		err := v.r.Scan(key1(kindDentry, uint64(at)), after(kindDentry, uint64(at)), func(_, b []byte) (bool, error) {
			list, err := decodeDentries(b)
			for _, e := range list {
				if e.mode == dfs.TypeDir {
					todo = append(todo, e.ino)
				} else if err := fn(e.ino, false); err != nil {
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

// EachExtentOf calls fn for the extents of one inode, until it fails.
func (v View) EachExtentOf(ino dfs.Ino, fn func(dfs.Extent) error) error {
	in, err := v.inode(ino)
	if err != nil || in == nil || in.Alloc == 0 {
		return err
	}
	return v.r.Scan(key1(kindExtent, in.bodyOf()), after(kindExtent, in.bodyOf()), func(k, b []byte) (bool, error) {
		return true, eachRecord(k, b, func(_ dfs.Ino, e dfs.Extent) error { return fn(e) })
	})
}

// Strange returns those of a server's chunks whose numbers no session was ever given. No session of this cluster
// can have written them.
func (v View) Strange(chunks []dfs.ChunkID) (list []dfs.ChunkID, err error) {
	c, err := v.counters()
	if err != nil {
		return nil, err
	}
	for _, id := range chunks {
		if id.Seq() >= c.nextChunk || !id.Layout().Valid() {
			list = append(list, id)
		}
	}
	return list, nil
}
