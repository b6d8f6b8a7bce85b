package era

import "sync/atomic"

// Progress is what a heartbeat tells of the leader's history.
type Progress struct {
	Restores uint64
	Start    Start  // the last one
	Change   uint64 // the index of the last change; 0: not known
}

// Watch lets a client notice a rollback. It is safe for concurrent use.
type Watch struct{ seen atomic.Pointer[Progress] }

// RolledBack notes a heartbeat. It reports whether the masters have started on less than an earlier one has shown. A restore
// does that on purpose, and gives out no number twice.
func (w *Watch) RolledBack(now Progress) bool {
	was := w.seen.Load()
	if was != nil && now.Restores == was.Restores && now.Start.Nonce != 0 && now.Start.Nonce != was.Start.Nonce && now.Start.Change < was.Change {
		return true
	}
	if now.Change != 0 {
		w.seen.Store(&now)
	}
	return false
}
