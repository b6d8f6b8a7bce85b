package predict

import (
	"time"

	"dfs"
)

// Advisor has what programs have just done with leased inodes. The caller serializes its calls.
type Advisor struct {
	of       map[dfs.Ino]*hints
	kept     map[dfs.Ino]listing // of folders whose names outlive their leases
	streak   streak
	wishes   wishes
	polling  polling
	fresh    fresh
	walk     recallWalk
	missedIn [4]dfs.Ino // the folders of the last lookups that the leader had to answer
	idle     int        // recalls of turns in a row, during which no program has needed the inode
}

// hints is what the advisor knows of one inode, until its lease ends.
type hints struct {
	turn     *turn   // nil: no other client wanted the lease when it became exclusive
	cameWith dfs.Ino // the folder whose lease has brought this one; 0: none
	listing  listing
}

func (a *Advisor) hintsOf(ino dfs.Ino) *hints {
	if a.of == nil {
		a.of = map[dfs.Ino]*hints{}
	}
	if a.of[ino] == nil {
		a.of[ino] = &hints{}
	}
	return a.of[ino]
}

// Forget is called when a lease ends.
func (a *Advisor) Forget(ino dfs.Ino) { delete(a.of, ino) }

// ForgetAll is called when all leases end.
func (a *Advisor) ForgetAll() { a.of, a.kept = nil, nil }

// Patience bounds a request that a client makes on advice, in place of the one that a program needs.
const Patience = time.Second
