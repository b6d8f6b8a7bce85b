package client

import (
	"sync/atomic"

	"dfs"
)

// lockTable has the locks of all files and names.
type lockTable struct {
	life    *life
	link    *link
	leases  *leases
	changes *changeQueue
	lost    func(dfs.Ino, dfs.Locks) // tells the programs

	lockIDs atomic.Uint64          // numbers open files and owners of locked names
	files   map[dfs.Ino]*fileLocks // +checklocks:leases.mu
}

// newLockTable returns an empty table. lost gets the locks that programs have lost.
func newLockTable(lf *life, k *link, l *leases, q *changeQueue, lost func(dfs.Ino, dfs.Locks)) *lockTable {
	return &lockTable{life: lf, link: k, leases: l, changes: q, lost: lost, files: map[dfs.Ino]*fileLocks{}}
}
