package client

import (
	"fmt"
	"slices"

	"dfs"
	"dfs/client/internal/locks"
)

// loseLocksOf reports lost locks to their programs. The next fsync or close fails. So does each
// read and write through the File that had the locks, until the program unlocks or closes it:
// another program may have the locks, and what it writes must stay.
func (fs *FS) loseLocksOf(ino dfs.Ino, held dfs.Locks) {
	if in := fs.find(ino); in != nil {
		in.mu.Lock()
		in.lostLocks = append(in.lostLocks, held...)
		in.noteFile(true)
		in.mu.Unlock()
		in.loseWrites(dfs.EIO)
		in.release()
	}
}

// fence says whether the File has lost locks of an earlier process.
func (f *File) fence(lost bool) {
	if f.fenced.Swap(lost) == lost {
		return
	}
	if lost {
		f.in.fs.cfg.Logger.Error(locks.LostText, "inode", uint64(f.in.ino))
	}
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	if lost {
		f.in.fenced++
	} else {
		f.in.fenced--
	}
	f.in.noteFile(true)
}

// checkLocks returns EIO if this File had lost locks, and its program has not noticed.
func (f *File) checkLocks() error {
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	return f.checkLocksLocked()
}

// +checklocks:f.in.mu
func (f *File) checkLocksLocked() error {
	if f.fenced.Load() || slices.ContainsFunc(f.in.lostLocks, func(l dfs.Lock) bool { return l.File == f.id }) {
		return fmt.Errorf("locks of inode %d ended with the session, and another program may have them: %w", f.in.ino, dfs.EIO)
	}
	return nil
}

// checkLocksOfStore is checkLocks for the write-back of a mapping, which no call may be waiting for.
func (f *File) checkLocksOfStore() error {
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	err := f.checkLocksLocked()
	if err != nil && f.in.stale.drops == 0 {
		f.in.overtakePages()
	}
	if err != nil {
		f.in.reportLossLocked(dfs.EIO)
	}
	return err
}

// forgetLostLocks removes lost locks that the program unlocks.
func (in *inode) forgetLostLocks(s *locks.Change) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if len(in.lostLocks) > 0 {
		in.lostLocks = s.Of(in.lostLocks)
		in.noteFile(false)
	}
}
