package client

import (
	"context"

	"google.golang.org/protobuf/proto"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/journal"
	"dfs/internal/budget"
	"dfs/internal/receipt"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// With Config.Journal, a client keeps there all that would be lost with its process: uncommitted bytes, queued changes,
// locks, and losses that it has yet to report. Each is there before a program has its reply. estate.go reads them.

// Fields of entries.
const (
	fieldIno = 0 // of all but changes

	writtenOff   = 1
	writtenMtime = 2 // of the piece, in nanoseconds; 0: it is dirty, or leaves the time alone

	storedLen = 2 // of the data, which its base follows; the offset is in writtenOff

	fileBase  = 1 // the base version
	fileMtime = 2 // without the uncommitted bytes
	fileFlags = 3

	changeSeq     = 0 // 0: it was not sent
	changeSession = 1

	locksUnsent = 1 // not 0: the leader may not have them
	locksHolder = 5 // the session to which a takeover has moved them; 0: that of the journal
)

// Bits of fileFlags.
const (
	fileTimeSet   = 1 << iota // a program has set mtime after the last write
	fileStores                // there are stores in mappings, which older versions do not keep in the journal
	fileLostBytes             // no fsync has reported a lost write
	fileLostLocks
	fileStriped // other clients may be writing other bytes
)

func nanos(t dfs.Time) uint64 { return uint64(t.Sec)*1e9 + uint64(t.Nsec) }

// journalBuffer returns a buffer for dirty bytes in the journal.
func journalBuffer(j *journal.Journal, memory *budget.Budget, n int) *appender.Buffer {
	e := j.Take(n)
	b := appender.NewBuffer(e.Buffer, func(*appender.Buffer) {
		e.Free()
		memory.Give(n)
	})
	b.Entry = e
	return b
}

// noteFile brings the file's entry up to date. With make it makes one if there is none.
//
// +checklocks:in.mu
func (in *inode) noteFile(make bool) {
	if in.entry == nil {
		if !make || in.fs.cfg.Journal == nil {
			return
		}
		in.entry = in.fs.cfg.Journal.Take(0)
		defer in.entry.Publish(journal.File, 0)
	}
	var flags uint64
	if in.unreported {
		flags |= fileLostBytes
	}
	if len(in.lostLocks) > 0 || in.fenced > 0 {
		flags |= fileLostLocks
	}
	if in.data.mtime == (dfs.Time{}) {
		flags |= fileTimeSet
	}
	if len(in.data.stores) > 0 {
		flags |= fileStores
	}
	if in.data.striped {
		flags |= fileStriped
	}
	in.entry.Set(fieldIno, uint64(in.ino))
	in.entry.Set(fileBase, in.data.base)
	in.entry.Set(fileMtime, nanos(in.attr.Mtime))
	in.entry.Set(fileFlags, flags)
}

// noteLoss notes a lost write for the next process.
//
// +checklocks:in.mu
func (in *inode) noteLoss() {
	in.unreported = true
	in.noteFile(true)
}

// noteReported notes that an fsync has reported the lost writes up to seq.
func (in *inode) noteReported(seq uint64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if seq == in.data.errSeq {
		in.unreported = false
		in.noteFile(false)
	}
}

// noteDirty publishes the dirty segments between two offsets.
//
// +checklocks:in.mu
func (in *inode) noteDirty(from, to int64) {
	if in.fs.cfg.Journal == nil {
		return
	}
	in.noteFile(true)
	d := &in.data.dirty
	for i := d.after(from); i < len(d.segs) && d.segs[i].off < to; i++ {
		s := &d.segs[i]
		s.buf.Entry.Set(fieldIno, uint64(in.ino))
		s.buf.Entry.Set(writtenOff, uint64(s.off))
		s.buf.Entry.Set(writtenMtime, 0)
		s.buf.Entry.Publish(journal.Written, s.n)
	}
}

// noteSubmitted gives a piece its place: later writes may overlap it.
func noteSubmitted(p *appender.Piece) {
	p.Buffer.Entry.Set(writtenMtime, nanos(p.Mtime))
	p.Buffer.Entry.Place()
}

// journalMutation returns an entry with a change, which the caller has to publish.
func journalMutation(j *journal.Journal, m *metapb.Mutation) *journal.Entry {
	e := j.Take(proto.Size(m))
	_, _ = proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(e.Buffer[:0], m) // it has no text that could be invalid
	e.Place()
	return e
}

// note keeps a change of names or attributes. The journal needs no commit, because it has the bytes.
func (c *change) note(j *journal.Journal) {
	if j == nil || c.answered != nil {
		return
	}
	c.entry = journalMutation(j, c.mutation)
	c.entry.Set(changeSeq, 0)
	c.entry.Set(changeSession, uint64(c.session.id))
	c.receipt.Queue(c.entry, c.mutation.GetCreate().GetIno())
	c.entry.Publish(journal.Change, len(c.entry.Buffer))
	c.receipt.Become(receipt.Done)
}

// receiptFor returns the receipt that gets the outcome of a change by the leader; nil if the change only prepares the request.
func (fs *FS) receiptFor(ctx context.Context, m *metapb.Mutation) *receipt.Receipt {
	r := receipt.Of(ctx)
	if r == nil || namesOf(m) == nil && m.GetSetAttr() == nil && m.GetSetXattr() == nil && m.GetRemoveXattr() == nil && m.GetFallocate() == nil && m.GetCopyRange() == nil {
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

// noteOutcome notes the leader's reply. A change that has failed, or is not the last step of its request, can be made again.
func noteOutcome(r *receipt.Receipt, reply *metapb.MutationReply) {
	switch {
	case reply.Errno != 0 || reply.Existed || reply.More:
		r.Become(receipt.Begun)
	case reply.Copied > 0:
		r.Finish(reply.Copied | receipt.Bytes)
	default:
		r.Finish(reply.Attr.GetIno())
	}
}

// note copies a store to the journal. The caller publishes the entry.
func (s *stored) note(j *journal.Journal, ino dfs.Ino) {
	if j != nil {
		s.entry = j.Take(len(s.data) + len(s.base))
		copy(s.entry.Buffer[copy(s.entry.Buffer, s.data):], s.base)
		s.entry.Set(fieldIno, uint64(ino))
		s.entry.Set(writtenOff, uint64(s.off))
		s.entry.Set(storedLen, uint64(len(s.data)))
	}
}

// forgetChanges frees the entries of a batch. reply is nil if there is none. This comes before the client acknowledges the
// reply, after which the leader would refuse the same changes.
func forgetChanges(j *journal.Journal, batch []*change, reply *metapb.MutateReply) {
	for i, c := range batch {
		if c.entry != nil && (reply == nil || reply.Replies[i].Errno != 0) {
			j.Set(journal.Lost, 1)
		}
		c.entry.Free()
		c.entry = nil
	}
}

func putLocks(ino dfs.Ino, held dfs.Locks) *metapb.Mutation {
	put := &metapb.PutLocks{Ino: uint64(ino)}
	for _, h := range held {
		put.Locks = append(put.Locks, rpc.LockToProto(h))
	}
	return &metapb.Mutation{Op: &metapb.Mutation_PutLocks{PutLocks: put}}
}

// note keeps the locks of a file after a change. The caller holds leases.mu.
func (fl *fileLocks) note(j *journal.Journal, ino dfs.Ino) { fl.noteAs(j, ino, fl.held) }

// noteReleased keeps the locks without what a change gives up, before the leader gets the change. Another client may take those
// bytes at once, and the next process must not claim them. The caller holds leases.mu.
func (fl *fileLocks) noteReleased(j *journal.Journal, c *lockChange) {
	held := fl.held
	if c.unlocks() {
		held = c.of(held)
	}
	for _, h := range fl.held {
		part := c.lock
		part.Start, part.End = max(part.Start, h.Start), min(part.End, h.End)
		if part.Type == dfs.LockShared && h.Type == dfs.LockAlone && h.Kind == part.Kind && h.Owner == part.Owner && part.Start <= part.End {
			held = held.Set(part)
		}
	}
	fl.noteAs(j, c.ino, held)
}

func (fl *fileLocks) noteAs(j *journal.Journal, ino dfs.Ino, held dfs.Locks) {
	old := fl.entry
	if fl.entry = nil; j != nil && len(held) > 0 && !ino.IsLockName() {
		fl.entry = journalMutation(j, putLocks(ino, held))
		fl.entry.Set(fieldIno, uint64(ino))
		fl.entry.Set(locksUnsent, 0)
		fl.entry.Set(locksHolder, 0)
		if fl.unsent {
			fl.entry.Set(locksUnsent, 1)
		}
		fl.entry.Publish(journal.Locks, len(fl.entry.Buffer))
	}
	old.Free()
}
