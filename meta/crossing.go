package meta

import "dfs"

// AreasWithLinks lists the areas that had hard links when they began. Without one, no link crosses a border. It lists none
// while an area is being numbered, because the files of that area would look like such links.
func (v View) AreasWithLinks() (list []dfs.Ino, err error) {
	err = v.r.Scan([]byte{kindArea}, []byte{kindArea + 1}, func(k, b []byte) (bool, error) {
		a, err := decodeArea(b)
		if err != nil || a.open {
			list = nil
			return false, err
		}
		if !a.whole {
			list = append(list, dfs.Ino(number(k, 0)))
		}
		return true, nil
	})
	return list, err
}

// EachCrossing calls fn for each name whose file has another area than its folder. It reads all names, until stop fails.
func (v View) EachCrossing(stop func() error, fn func(path string, ofName, ofFile dfs.Ino) error) error {
	top, err := v.stale(dfs.RootIno)
	if err != nil {
		return err
	}
	return v.walk(&walked{inode: top}, func(dir *walked, name string, in *inode) (*walked, error) {
		if in.IsDir() {
			return &walked{inode: in, up: dir, name: name}, stop()
		} else if in.Area == dir.Area {
			return nil, nil
		}
		return nil, fn("/"+dir.path(name), dir.Area, in.Area)
	})
}
