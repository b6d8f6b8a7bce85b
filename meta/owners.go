package meta

import (
	"strings"

	"dfs"
	"dfs/meta/row"
)

// Path returns the path of a folder from the root; empty when it has none. It tries the likely names before it reads all names of a folder.
func (v View) Path(folder dfs.Ino, likely ...string) (string, error) {
	path, err := v.DirPath(folder, map[dfs.Ino]string{dfs.RootIno: "/"}, likely...)
	if path != "/" {
		path = strings.TrimSuffix(path, "/")
	}
	return path, err
}

// DirPath returns the path of a folder, with a final slash; empty when it has none. known has the paths found
// before.
func (v View) DirPath(dir dfs.Ino, known map[dfs.Ino]string, likely ...string) (string, error) {
	var chain []dfs.Ino
	var names []string
	at := dir
	for known[at] == "" {
		in, err := v.InodeRow(at)
		if err != nil {
			return "", err
		}
		if in == nil || in.Parent == 0 || len(chain) > dfs.PathMax {
			return "", nil
		}
		name, err := v.nameIn(in.Parent, at, likely...)
		if err != nil || name == "" {
			return "", err
		}
		chain, names = append(chain, at), append(names, name)
		at = in.Parent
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
		b, err := v.Bucket(dir, name)
		if err != nil {
			return "", err
		}
		if i := b.Find(name); i >= 0 && b.List[i].Ino == ino {
			return name, nil
		}
	}
	err = v.Rows.Scan(row.Key1(row.KindDentry, uint64(dir)), row.After(row.KindDentry, uint64(dir)), func(_, b []byte) (bool, error) {
		list, err := row.DecodeDentries(b)
		for _, e := range list {
			if e.Ino == ino {
				name = e.Name
			}
		}
		return name == "", err
	})
	return name, err
}

// EachExtentOf calls fn for the extents of one inode, until it fails.
func (v View) EachExtentOf(ino dfs.Ino, fn func(dfs.Extent) error) error {
	in, err := v.InodeRow(ino)
	if err != nil || in == nil || in.Alloc == 0 {
		return err
	}
	return v.Rows.Scan(row.Key1(row.KindExtent, in.BodyOf()), row.After(row.KindExtent, in.BodyOf()), func(k, b []byte) (bool, error) {
		return true, EachRecord(k, b, func(_ dfs.Ino, e dfs.Extent) error { return fn(e) })
	})
}
