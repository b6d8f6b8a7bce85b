package client

import (
	"cmp"

	"dfs"
	"dfs/client/internal/session"
)

// noteLoss makes the next fsync of an inode fail. undone is that of loss.Ledger.Add.
func (fs *FS) noteLoss(ino dfs.Ino, err error, undone bool) {
	if !fs.files.losses.Add(fs.life.Journal.Load(), ino, err, undone) {
		fs.changes.InheritLoss() // any fsync reports it
	}
}

// loseChange reports a lost change of names or attributes to those who use its inodes.
func (fs *FS) loseChange(inos []dfs.Ino, err error) {
	for _, ino := range inos {
		fs.noteLoss(ino, err, true)
		if in := fs.find(ino); in != nil {
			in.mu.Lock()
			in.data.Lost(err)
			in.mu.Unlock()
			in.release()
		}
	}
}

// dropLateWrites discards the unsynced bytes that must not outlive an ended session: all after an eviction, and otherwise those
// of files that were locked or have lost a change. After "chmod 600 f && echo secret >>f" the bytes may not arrive without the mode.
func (fs *FS) dropLateWrites(ended *session.Session, evicted bool) {
	undone := fs.changes.Unanswered(ended)
	for _, in := range fs.snapshot() {
		in.mu.Lock()
		late := evicted || undone[in.ino] || in.lostLocks.Used
		if late && fs.kernel.Present() {
			in.overtakePages()
		}
		in.mu.Unlock()
		if late && in.loseLateWrites(dfs.EIO) {
			fs.cfg.Logger.Error("writes are lost with the session", "inode", uint64(in.ino), "evicted", evicted, "lost_change", undone[in.ino])
		}
	}
}

// refuseWrite is loss.Ledger.RefuseWrite for the writes of programs.
//
// +checklocks:in.mu
func (in *inode) refuseWrite() error {
	if in.data.Replay != nil {
		return nil
	}
	return cmp.Or(in.fs.files.losses.RefuseWrite(in.ino), in.fs.link.RefuseWrite())
}
