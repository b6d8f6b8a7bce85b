package queue

import (
	"google.golang.org/protobuf/proto"

	"dfs/client/journal"
	"dfs/internal/receipt"
	"dfs/proto/metapb"
)

// JournalMutation returns an entry with a change, which the caller has to publish.
func JournalMutation(j *journal.Journal, m *metapb.Mutation) *journal.Entry {
	e := j.Take(proto.Size(m))
	_, _ = proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(e.Buffer[:0], m) // it has no text that could be invalid
	e.Place()
	return e
}

// note keeps a change of names or attributes. The journal needs no commit, because it has the bytes.
func (c *Change) note(j *journal.Journal) {
	if j == nil || c.Answered != nil {
		return
	}
	c.entry = JournalMutation(j, c.Mutation)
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
