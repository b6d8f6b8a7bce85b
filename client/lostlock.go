package client

import (
	"fmt"

	"dfs"
	"dfs/client/internal/locks"
)

// loseLocksOf reports lost locks to their programs. The next fsync or close fails. So does each
// read and write through the File that had the locks, until the program unlocks or closes it:
// another program may have the locks, and what it writes must stay.
func (fs *FS) loseLocksOf(ino dfs.Ino, held dfs.Locks) {
	if in := fs.find(ino); in != nil {
		in.mu.Lock()
		in.lostLocks.Add(held)
		in.noteFile(true)
		in.mu.Unlock()
		in.loseWrites(dfs.EIO)
		in.release()
	}
}

// fence notes that the File has lost locks of an earlier process. flags is that of locks.Lost.Inherit.
func (f *File) fence(flags uint64) {
	f.in.fs.cfg.Logger.Error(locks.LostText, "inode", uint64(f.in.ino))
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	f.in.lostLocks.Inherit(f.id, flags)
	f.in.noteFile(true)
}

// checkOwnLocks returns EIO if this File had lost locks, and its program has not noticed.
func (f *File) checkOwnLocks() error {
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	if f.in.lostLocks.Through(f.id) {
		return f.checkLocksLocked()
	}
	return nil
}

// checkLocks is checkOwnLocks for a change. It also fails for each other File that was open at the loss and has got no lock
// since: an fcntl lock covers all descriptors of its process.
func (f *File) checkLocks() error {
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	return f.checkLocksLocked()
}

// +checklocks:f.in.mu
func (f *File) checkLocksLocked() error {
	if lost := &f.in.lostLocks; lost.Any() && (f.lockLosses != lost.Losses || lost.Through(f.id)) {
		return fmt.Errorf("locks of inode %d ended with the session, and another program may have them: %w", f.in.ino, dfs.EIO)
	}
	return nil
}

// checkLocksOfStore is checkLocks for the write-back of a mapping. The kernel sends it through the File that was mapped last,
// so it fails for a newer File too, unless that has a lock.
func (f *File) checkLocksOfStore() error {
	in, locked := f.in, f.in.fs.locks.HeldThrough(f.in.ino, f.id)
	in.mu.Lock()
	defer in.mu.Unlock()
	if locked || !in.lostLocks.Any() {
		return nil
	}
	if in.reportLossLocked(dfs.EIO); in.stale.drops == 0 {
		in.overtakePages()
	}
	return dfs.EIO
}

// forgetLostLocks removes lost locks that the program unlocks.
func (in *inode) forgetLostLocks(s *locks.Change) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.lostLocks.Any() {
		in.lostLocks.Unlock(s)
		in.noteFile(false)
	}
}
