package client

import (
	"errors"

	"dfs"
	appender "dfs/client/append"
)

// submitLocked submits all dirty bytes, except those that a truncation is about to discard. It
// returns the sequence to wait for, 0 if nothing is submitted.
//
// +checklocks:in.mu
func (in *inode) submitLocked() uint64 {
	if in.data.IsDirty() {
		in.submitSomeLocked(func(int) bool { return true })
	}
	if len(in.data.Submitted) == 0 {
		return 0
	}
	return in.file.Last()
}

// submitSomeLocked submits the dirty segments whose index which picks.
//
// +checklocks:in.mu
func (in *inode) submitSomeLocked(which func(i int) bool) {
	in.file.Submit(in.data.Submit(&in.attr, which)...)
}

// Committed implements appender.Owner.
func (in *inode) Committed(pieces []*appender.Piece, extents []dfs.Extent, attr *dfs.Attr) {
	in.mu.Lock()
	// If no other client has changed the file, its Change is one more than it was. Else the client
	// finds that here, or in the next attributes from the leader: Change only grows.
	right := true
	switch {
	case attr == nil: // the leader sends none for the files of a large batch
		in.attr.Change = max(in.attr.Change, in.data.SubmitBase+1)
		in.attr.Written = in.attr.Change
		for _, p := range pieces {
			in.attr.Size = max(in.attr.Size, uint64(p.Off)+uint64(len(p.Data)))
			if p.Mtime != (dfs.Time{}) {
				in.attr.Mtime = p.Mtime
			}
			in.attr.Ctime = p.Ctime
		}
		in.attr.Alloc = in.overlay().Alloc
	case attr.Change < in.attr.Change: // changes of other clients after this one are cached already
		in.extents.Reset()
		right = false
	case attr.Change == in.attr.Change+1:
		in.attr = *attr
	default:
		in.cacheAttr(attr)
	}
	if right {
		for _, e := range extents {
			in.extents.Write(e)
		}
	}
	in.data.SubmitBase, in.data.Base = in.attr.Change, in.attr.Change
	in.noteFile(false)
	in.data.Forget(pieces)
	in.data.ReportedFull = nil
	in.reportClosedLocked()
	if attr != nil {
		now := in.attr
		attr = &now
	}
	in.mu.Unlock()
	in.fs.noteCommitted(in)
	in.fs.leases.CacheCommitted(in.ino, attr) // before forget: see withUncommitted
	in.fs.forget(in)
}

// Failed implements appender.Owner.
func (in *inode) Failed(pieces []*appender.Piece, err error) {
	if !errors.Is(err, errDiscarded) {
		in.reportLoss(err)
	}
	if errors.Is(err, appender.ErrGone) { // only programs that have the file open get the error
		_ = in.fs.files.losses.Take(in.ino)
	}
	in.mu.Lock()
	in.data.Forget(pieces)
	in.mu.Unlock()
	in.fs.kernel.Disown(in.ino)
	in.fs.forget(in)
}

// loseWrites discards all uncommitted bytes after an error. The next fsync or close reports it.
func (in *inode) loseWrites(err error) {
	in.mu.Lock()
	in.reportLossLocked(err) // before the bytes leave the journal
	in.data.Discard()
	in.file.Doom(errDiscarded)
	in.mu.Unlock()
	in.fs.kernel.Disown(in.ino)
}

// loseLateWrites is loseWrites for a session that has ended. Synced bytes are not lost: the leader
// replays them from the chunk servers. It reports whether other bytes are.
func (in *inode) loseLateWrites(err error) (lost bool) {
	in.mu.Lock() // an fsync that waits for the bytes must find the error when it wakes
	if lost = in.file.Doom(errDiscarded) || in.data.IsDirty(); lost {
		in.reportLossLocked(err)
	}
	in.data.Discard()
	in.mu.Unlock()
	in.fs.kernel.Disown(in.ino)
	return lost
}

// reportLoss makes the next fsync or close fail, or the next Sync if that comes first.
func (in *inode) reportLoss(err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.reportLossLocked(err)
}

// +checklocks:in.mu
func (in *inode) reportLossLocked(err error) {
	in.fs.noteLoss(in.ino, err, false)
	in.data.Lost(err)
	in.closing.spoiled = true
	in.noteLoss()
}

// errDiscarded is the failure of pieces that the client has taken back itself.
var errDiscarded = errors.New("discarded")
