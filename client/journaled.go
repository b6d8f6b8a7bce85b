package client

import (
	"google.golang.org/protobuf/proto"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/journal"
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

	fileBase  = 1 // the base version
	fileMtime = 2 // without the uncommitted bytes
	fileFlags = 3

	changeSeq     = 0 // 0: it was not sent
	changeSession = 1

	locksUnsent = 1 // not 0: the leader may not have them
)

// Bits of fileFlags.
const (
	fileTimeSet   = 1 << iota // a program has set mtime after the last write
	fileStores                // there are stores in mappings, which the journal does not have
	fileLostBytes             // no fsync has reported a lost write
	fileLostLocks
)

func nanos(t dfs.Time) uint64 { return uint64(t.Sec)*1e9 + uint64(t.Nsec) }

// journalBuffer returns a buffer for dirty bytes in the journal.
func journalBuffer(j *journal.Journal, memory *budget, n int) *appender.Buffer {
	e := j.Take(n)
	b := appender.NewBuffer(e.Buffer, func(*appender.Buffer) {
		e.Free()
		memory.give(n)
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
	c.entry.Publish(journal.Change, len(c.entry.Buffer))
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
func (fl *fileLocks) note(j *journal.Journal, ino dfs.Ino) {
	old := fl.entry
	if fl.entry = nil; j != nil && len(fl.held) > 0 && !ino.IsLockName() {
		fl.entry = journalMutation(j, putLocks(ino, fl.held))
		fl.entry.Set(fieldIno, uint64(ino))
		fl.entry.Set(locksUnsent, 0)
		if fl.unsent {
			fl.entry.Set(locksUnsent, 1)
		}
		fl.entry.Publish(journal.Locks, len(fl.entry.Buffer))
	}
	old.Free()
}
