package lease

import (
	"maps"
	"slices"
	"time"

	"dfs"
	"dfs/meta"
)

// Inherit gives the heir of a session shared leases on those folders that the session has leases on. A change by
// another session that waits for them waits for the heir too. It fails when the leader does not know the leases of both.
func (t *Table) Inherit(from, heir dfs.SessionID, folders []dfs.Ino) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	old, s := t.bequeathingLocked(from), t.attachedLocked(heir)
	if old == nil || s == nil {
		return false
	}
	old.heir = heir
	for _, ino := range folders {
		if old.leases[ino] != nil {
			t.grantSharedLocked(s, ino)
		}
	}
	return true
}

// LeasedBy lists the inodes that a session has leases on; false when the leader does not know that.
func (t *Table) LeasedBy(id dfs.SessionID) ([]dfs.Ino, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.bequeathingLocked(id)
	if s == nil {
		return nil, false
	}
	return slices.Collect(maps.Keys(s.leases)), true
}

// bequeathingLocked finds a session whose leases the leader knows. One that rests has none, and its kernel no names.
//
// +checklocks:t.mu
func (t *Table) bequeathingLocked(id dfs.SessionID) *session {
	if s := t.sessions[id]; s != nil && s.phase.Rests() {
		return s
	}
	return t.attachedLocked(id)
}

// Inherit keeps the locks of a session, which is about to end, free for its heir. That lasts for dfs.LockInherited, or until
// the heir has sent its locks of the file. It reports whether it has found all locks.
func (q *Locks) Inherit(from, heir dfs.SessionID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	until := time.Now().Add(dfs.LockInherited + leaseSlackMax)
	for ino, f := range q.files {
		if f.users[from] == nil || ino.IsLockName() {
			continue
		}
		var held []dfs.Lock
		err := q.term.Group().Node().LocalRead(func(v meta.View) (err error) {
			held, err = v.LocksOf(from, ino)
			return err
		})
		if err != nil {
			return false
		}
		for _, l := range held {
			q.userLocked(heir, ino).held = true // so no other session sets locks in memory
			f.turns = append(f.turns, lockTurn{lockOwner: lockOwner{heir, l.Owner}, want: l, until: until, inherited: true})
		}
	}
	return true
}
