package meta

import (
	"cmp"
	"slices"

	"dfs"
	"dfs/meta/row"
)

// inherit makes a new folder the heir of an old one, which is from a snapshot unless that is 0.
func (tx *tx) inherit(heir, old *row.Inode, snapshot uint64) error {
	if !heir.IsDir() || tx.memo.level < ScaleLevel {
		return nil
	}
	heir.Descent = row.Descent{Source: old.Ino, First: old.Family()}
	return cmp.Or(tx.t.Set(heir.HeirKey(), row.Marker), tx.noteHeir(heir, old, snapshot))
}

// inheritFilled is inherit for a folder that somebody has made in the place of a removed one, and that a restore has filled.
func (tx *tx) inheritFilled(heir, old *row.Inode, snapshot uint64) error {
	if !heir.IsDir() || heir.Descent.First != 0 || heir.Ino == old.Family() || tx.memo.level < TrustLevel {
		return nil
	}
	if today, err := tx.v.InodeRow(old.Ino); err != nil || today != nil && today.Nlink > 0 {
		return err
	}
	return tx.inherit(heir, old, snapshot)
}

// dropHeir forgets a folder that is being freed.
func (tx *tx) dropHeir(in *row.Inode) error {
	if in.Descent.First == 0 {
		return nil
	}
	return tx.t.Delete(in.HeirKey())
}

// HeirsOf lists the later folders of a family that are not freed. Numbers of inodes rise with each restore.
// A mount has taken its numbers in advance, so the copies of mv go by their births.
func (v View) HeirsOf(folder *row.Inode) (heirs []Version, err error) {
	family := uint64(folder.Family())
	err = v.Rows.Scan(row.AreaKey(row.TableHeir, family), row.AreaKey(row.TableHeir, family+1), func(k, _ []byte) (bool, error) {
		in, err := v.InodeRow(dfs.Ino(row.Number(k, 2)))
		if in != nil && (in.Ino > folder.Ino || in.Ino != folder.Ino && in.Btime.Compare(folder.Btime) > 0) {
			heirs = append(heirs, Version{in, v})
		}
		return true, err
	})
	return heirs, err
}

// addHeirs adds the heirs of a removed folder to its gates, and the folders that they have moved into. above has the folders
// above the old one.
func (g *gates) addHeirs(today View, top dfs.Ino, above []Version) error {
	heirs, err := today.HeirsOf(g.then.Inode)
	for _, heir := range heirs {
		if last := g.later[0]; heir.Nlink == 0 && last.Nlink == 0 && heir.Ctime.Compare(last.Ctime) < 0 {
			continue // it was gone first, as the copy of an mv that has failed
		}
		place, placeErr := heir.Ancestors(top, today.Latest)
		g.aside = append(g.aside, slices.DeleteFunc(place, func(f Version) bool { return f.isAmong(above) })...)
		g.later, err = append(g.later, heir), cmp.Or(err, placeErr)
	}
	return err
}

// isAmong reports whether a list has the folder, or one of its family.
func (f Version) isAmong(list []Version) bool {
	return slices.ContainsFunc(list, func(o Version) bool { return o.Ino == f.Ino || o.Family() == f.Family() })
}
