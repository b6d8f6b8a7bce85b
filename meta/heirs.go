package meta

import (
	"cmp"
	"slices"

	"dfs"
)

// A folder that a restore makes anew is the heir of the old one. Its users take both for the same folder. So the
// permissions and the place of an heir close the old versions of a removed folder, as its own would.

// descent says which folders an heir continues.
type descent struct {
	source dfs.Ino // the folder that it is a copy of
	first  dfs.Ino // the folder at the beginning of all such copies
}

// family returns the number that a folder shares with all its heirs.
func (in *inode) family() dfs.Ino { return cmp.Or(in.descent.first, in.Ino) }

func (in *inode) heirKey() []byte { return areaKey(tableHeir, uint64(in.family()), uint64(in.Ino)) }

// inherit makes a new folder the heir of an old one.
func (tx *tx) inherit(heir, old *inode) error {
	if !heir.IsDir() || tx.memo.level < ScaleLevel {
		return nil
	}
	heir.descent = descent{source: old.Ino, first: old.family()}
	return tx.t.Set(heir.heirKey(), markerRow)
}

// dropHeir forgets a folder that is being freed.
func (tx *tx) dropHeir(in *inode) error {
	if in.descent.first == 0 {
		return nil
	}
	return tx.t.Delete(in.heirKey())
}

// heirsOf lists the later folders of a family that are not freed. Numbers of inodes rise with each restore.
func (v View) heirsOf(folder *inode) (heirs []version, err error) {
	family := uint64(folder.family())
	err = v.r.Scan(areaKey(tableHeir, family, uint64(folder.Ino)+1), areaKey(tableHeir, family+1), func(k, _ []byte) (bool, error) {
		in, err := v.inode(dfs.Ino(number(k, 2)))
		if in != nil {
			heirs = append(heirs, version{in, v})
		}
		return true, err
	})
	return heirs, err
}

// addHeirs adds the heirs of a removed folder to its gates, and the folders that they have moved into. above has the folders
// above the old one.
func (g *gates) addHeirs(today View, top dfs.Ino, above []version) error {
	heirs, err := today.heirsOf(g.then.inode)
	for _, heir := range heirs {
		place, placeErr := heir.ancestors(top, today.latest)
		g.aside = append(g.aside, slices.DeleteFunc(place, func(f version) bool { return f.isAmong(above) })...)
		g.later, err = append(g.later, heir), cmp.Or(err, placeErr)
	}
	return err
}

// isAmong reports whether a list has the folder, or one of its family.
func (f version) isAmong(list []version) bool {
	return slices.ContainsFunc(list, func(o version) bool { return o.family() == f.family() })
}

// readHeir checks a row of tableHeir.
func (c *checker) readHeir(k []byte) error {
	ino := dfs.Ino(number(k, 2))
	in, err := c.v.inode(ino)
	if err == nil && (in == nil || uint64(in.descent.first) != number(k, 1)) {
		c.ino(ino, "is listed as a restored copy of folder %d, and is none", number(k, 1))
	}
	return err
}
