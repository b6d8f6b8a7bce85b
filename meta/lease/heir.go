package lease

import (
	"maps"
	"slices"

	"dfs"
)

// Inherit gives the heir of a session shared leases on those folders that the session has leases on. A change by
// another session that waits for them waits for the heir too. It fails when one of the two is not attached.
func (t *Table) Inherit(from, heir dfs.SessionID, folders []dfs.Ino) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	old, s := t.attachedLocked(from), t.attachedLocked(heir)
	if old == nil || s == nil {
		return false
	}
	for _, ino := range folders {
		if old.leases[ino] != nil {
			t.grantSharedLocked(s, ino)
		}
	}
	return true
}

// LeasedBy lists the inodes that a session has leases on; false when it is not attached.
func (t *Table) LeasedBy(id dfs.SessionID) ([]dfs.Ino, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.attachedLocked(id)
	if s == nil {
		return nil, false
	}
	return slices.Collect(maps.Keys(s.leases)), true
}
