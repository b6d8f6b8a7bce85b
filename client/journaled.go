package client

import (
	"context"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/journal"
	"dfs/internal/receipt"
	"dfs/proto/metapb"
)

// With Config.Journal, a client keeps there all that would be lost with its process: uncommitted bytes, queued changes,
// locks, and losses that it has yet to report. Each is there before a program has its reply. estate.go reads them.

// noteFile brings the file's entry up to date. With make it makes one if there is none.
//
// +checklocks:in.mu
func (in *inode) noteFile(make bool) {
	if in.entry == nil {
		if !make || in.fs.life.Journal.Load() == nil {
			return
		}
		in.entry = in.fs.life.Journal.Load().Take(0)
		defer in.entry.Publish(journal.File, 0)
	}
	flags := in.lostLocks.Flags() | in.data.Flags()
	if in.audience.Waits() {
		flags |= journal.FileLostBytes
	}
	if in.data.Ctime != (dfs.Time{}) {
		flags |= journal.FileHasWritten
		in.entry.Set(journal.FileWritten, journal.Nanos(in.data.Ctime))
	}
	in.entry.Set(journal.FieldIno, uint64(in.ino))
	in.entry.Set(journal.FileBase, in.data.Base)
	in.entry.Set(journal.FileMtime, journal.Nanos(in.attr.Mtime))
	in.entry.Set(journal.FileFlags, flags)
}

// noteLoss notes a lost write for the next process.
//
// +checklocks:in.mu
func (in *inode) noteLoss() {
	in.audience.Lost()
	in.noteFile(true)
}

// noteReported notes that an fsync has reported the lost writes up to seq.
func (in *inode) noteReported(seq uint64, writes bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if seq == in.data.ErrSeq {
		in.audience.Heard(writes)
		in.noteFile(false)
	}
}

// noteDirty publishes the dirty segments between two offsets.
//
// +checklocks:in.mu
func (in *inode) noteDirty(from, to int64) {
	if in.fs.life.Journal.Load() == nil {
		return
	}
	in.noteFile(true)
	d := &in.data.Dirty
	for i := d.After(from); i < len(d.Segs) && d.Segs[i].Off < to; i++ {
		s := &d.Segs[i]
		s.Buf.Entry.Set(journal.FieldIno, uint64(in.ino))
		s.Buf.Entry.Set(journal.WrittenOff, uint64(s.Off))
		s.Buf.Entry.Set(journal.WrittenMtime, 0)
		s.Buf.Entry.Publish(journal.Written, s.N)
	}
}

// receiptFor returns the receipt that gets the outcome of a change by the leader; nil if the change only prepares the request.
func (fs *FS) receiptFor(ctx context.Context, m *metapb.Mutation) *receipt.Receipt {
	r := receipt.Of(ctx)
	if r == nil || lease.NamesOf(m) == nil && m.GetSetAttr() == nil && m.GetSetXattr() == nil && m.GetRemoveXattr() == nil && m.GetFallocate() == nil && m.GetCopyRange() == nil {
		return nil
	}
	if in := fs.find(dfs.Ino(m.GetSetAttr().GetIno())); in != nil {
		defer in.release()
		if in.hasUncommitted() { // the next process writes these bytes again, and has to truncate them again
			return nil
		}
	}
	return r
}
