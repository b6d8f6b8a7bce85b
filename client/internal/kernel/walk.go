package kernel

import "dfs"

// Bounds of a walk.
const (
	walkNames   = 16 // so many names show one
	walkFolders = 4096
)

// walk notices that programs go through folders that stand still, however new these are. It counts names, so the cost of a tree
// does not depend on the speed of the machine. It only advises: a recall expires names in any case.
type walk struct {
	names   int   // since the last pause, or the last change that programs have met
	last    int64 // by Config.Clock
	folders map[dfs.Ino]sighting
}

// sighting is the last use of a name in a folder.
type sighting struct {
	ctime   dfs.Time
	changes bool // the folder got that ctime while programs used it, and soon after the one before. A new tree changes its parent once
}

// step counts a name in a folder, and reports whether it is part of a walk.
func (w *walk) step(now int64, folder dfs.Ino, ctime dfs.Time) bool {
	if w.folders == nil || now-w.last >= int64(sharedQuiet) || len(w.folders) >= walkFolders {
		*w = walk{folders: map[dfs.Ino]sighting{}}
	}
	s, seen := w.folders[folder]
	if seen && s.ctime != ctime {
		w.names, s.changes = 0, ctime.Time().Sub(s.ctime.Time()) < sharedQuiet
	}
	w.names, w.last = w.names+1, now
	w.folders[folder] = sighting{ctime, s.changes}
	return w.names > walkNames && !s.changes
}
