package meta

import (
	"slices"

	"dfs"
)

// No walk finds the tree of a removal, but its trash and its rest come back at the end. So until then its folder stays,
// at least in the trash, and purges, conversions and new borders wait.

// Removals lists the removals that have not ended.
func (v View) Removals() ([]*TreeJob, error) {
	list, err := v.TreeJobs()
	return slices.DeleteFunc(list, func(j *TreeJob) bool { return j.Kind != JobRemove || j.State.Ended() }), err
}

// RemovesBelow reports whether a removal runs in a folder, at any depth.
func (v View) RemovesBelow(folder dfs.Ino) (bool, error) {
	list, err := v.Removals()
	for _, j := range list {
		for at, depth := j.Folder, 0; err == nil && at != dfs.RootIno && depth < DepthMax; depth++ {
			if at == folder {
				return true, nil
			}
			in, failure := v.InodeRow(at)
			if err = failure; in == nil {
				break
			}
			at = in.Parent
		}
	}
	return false, err
}

// holdsTrash reports whether the trash of a folder has entries, or may get one from a removal.
func (tx *tx) holdsTrash(folder dfs.Ino) (bool, error) {
	if has, err := tx.v.hasTrash(folder); has || err != nil || tx.memo.level < TrustLevel {
		return has, err
	}
	if tx.memo.removing == nil {
		list, err := tx.v.Removals()
		if err != nil {
			return false, err
		}
		tx.memo.removing = map[dfs.Ino]bool{}
		for _, j := range list {
			tx.memo.removing[j.Folder] = true
		}
	}
	return tx.memo.removing[folder], nil
}

// trashHome returns the folder whose trash gets the emptied top of a job. That is the job's own folder wherever possible,
// because the folders above it decide who may reach the trash.
func (tx *tx) trashHome(j *TreeJob, other dfs.Ino) (dfs.Ino, error) {
	own, err := tx.v.InodeRow(j.Folder)
	if tx.memo.level >= TrustLevel && own != nil && (own.Nlink > 0 || own.Trashed != 0) {
		return j.Folder, nil
	}
	return other, err
}
