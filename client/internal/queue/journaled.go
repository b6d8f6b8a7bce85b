package queue

import (
	"google.golang.org/protobuf/encoding/protowire"

	"dfs"
	"dfs/client/journal"
	"dfs/internal/receipt"
	"dfs/proto/metapb"
)

// inoField follows a change in the journal, once for each inode that it concerns. No Mutation has it, so older versions skip it.
const inoField = 2000

// JournalMutation returns an entry with a change, which the caller has to publish.
func JournalMutation(j *journal.Journal, m *metapb.Mutation, inos ...dfs.Ino) *journal.Entry {
	b := make(wire, 0, 256).mutation(m)
	for _, ino := range inos {
		b = protowire.AppendFixed64(protowire.AppendTag(b, inoField, protowire.Fixed64Type), uint64(ino))
	}
	e := j.Take(len(b))
	copy(e.Buffer, b)
	e.Place()
	return e
}

// JournaledInos returns the inodes of a change from the journal. An older version has noted none.
func JournaledInos(m *metapb.Mutation) (inos []dfs.Ino) {
	for b := m.ProtoReflect().GetUnknown(); len(b) > 0; {
		field, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			return nil
		}
		if field == inoField && kind == protowire.Fixed64Type {
			ino, _ := protowire.ConsumeFixed64(b[n-protowire.SizeFixed64():])
			inos = append(inos, dfs.Ino(ino))
		}
		b = b[n:]
	}
	return inos
}

// note keeps a change of names or attributes. The journal needs no commit, because it has the bytes.
func (c *Change) note(j *journal.Journal) {
	if j == nil || c.Answered != nil {
		return
	}
	c.entry = JournalMutation(j, c.Mutation, c.Inos...)
	c.entry.Set(journal.ChangeSeq, 0)
	c.entry.Set(journal.ChangeSession, uint64(c.Session.ID))
	c.Receipt.Queue(c.entry, c.Mutation.GetCreate().GetIno())
	c.entry.Publish(journal.Change, len(c.entry.Buffer))
	c.Receipt.Become(receipt.Done)
}

// forgetChanges frees the entries of a batch. reply is nil if there is none. This comes before the client acknowledges the
// reply, after which the leader would refuse the same changes.
func forgetChanges(j *journal.Journal, batch []*Change, reply *metapb.MutateReply) {
	for i, c := range batch {
		if c.entry != nil && (reply == nil || reply.Replies[i].Errno != 0) {
			j.Set(journal.Lost, 1)
		}
		c.entry.Free()
		c.entry = nil
	}
}
