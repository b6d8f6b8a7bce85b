package meta

import (
	"cmp"
	"errors"
	"fmt"

	"dfs"
	"dfs/internal/base/invariant"
	"dfs/meta/row"
	"dfs/meta/versions"
)

// PendingMax is how many answers are kept for one session. The state refuses further commands (EINVAL) of a session
// that does not acknowledge them.
const PendingMax = 1 << 16

// Apply carries out one command. An error means that the store is broken, or has rows that this version cannot
// read. The master must then stop, because it cannot do what the rest do.
func Apply(t Table, c Command) (Reply, error) {
	return new(Memo).Apply(t, c)
}

// Apply is the function Apply, without reading again what the memo has.
func (m *Memo) Apply(t Table, c Command) (Reply, error) { return m.apply(t, &c, row.HashName) }

// ApplyNoting is Apply, and adds the events of the command to notes.
func (m *Memo) ApplyNoting(t Table, c Command, notes *Notes) (Reply, error) {
	notes.begin(c.Op)
	return m.applyNoting(t, &c, row.HashName, notes)
}

func (m *Memo) apply(t Table, c *Command, hash func(string) uint64) (Reply, error) {
	return m.applyNoting(t, c, hash, nil)
}

func (m *Memo) applyNoting(t Table, c *Command, hash func(string) uint64, notes *Notes) (Reply, error) {
	if c.Op == nil {
		return Reply{Errno: dfs.EINVAL}, nil
	}
	w := m.takeWorkspace()
	defer m.keepWorkspace(w)
	w.command = *c
	tx := &w.tx
	tx.t, tx.memo, tx.notes, tx.c, tx.v = t, m, notes, &w.command, View{Rows: t, Hash: hash, joined: &m.joined}
	tx.inodes, tx.spare = w.list[:0], w.inodes[:]
	if err := m.Load(tx.v); err != nil {
		return Reply{}, err
	}
	if m.Newest() != 0 {
		w.keeper = keeper{Table: t, tx: tx, value: w.kept[:0]}
		tx.keeper, tx.t = &w.keeper, &w.keeper
	}
	if c.Session == 0 {
		return tx.applyOwn()
	}
	return tx.applySession()
}

// applyOwn carries out a command of the masters themselves. Such a command does no harm when it is repeated.
func (tx *tx) applyOwn() (Reply, error) {
	if _, ok := tx.c.Op.(*Bootstrap); !ok {
		// Only Bootstrap can change a table without a file system.
		if is, err := tx.v.Bootstrapped(); err != nil || !is {
			return Reply{Errno: dfs.ENXIO}, err
		}
	}
	rep, err := tx.run()
	if err != nil || tx.counts == (row.Counts{}) {
		return rep, err
	}
	c, err := tx.v.CountersRow()
	if err != nil {
		return Reply{}, err
	}
	c.Add(tx.counts)
	return rep, tx.t.Set(row.Key0(row.KindCounters), c.Encode(nil))
}

// applySession carries out a command of a client, once.
func (tx *tx) applySession() (Reply, error) {
	c := tx.c
	var err error
	if tx.tally, err = tx.v.tally(c.Session); err != nil {
		return Reply{}, err
	}
	if tx.tally == nil {
		return Reply{Expired: true}, nil
	}
	tally := tx.tally
	switch {
	case c.Seq == 0:
		return Reply{Errno: dfs.EINVAL}, nil
	case c.Seq < tally.Acked, c.Seq < c.Acked:
		return Reply{Duplicate: true}, nil
	case c.Seq <= tally.Last:
		// The command may have been carried out. Above last it was not.
		b, err := tx.t.Get(row.Key2(row.KindReply, uint64(c.Session), c.Seq))
		if err != nil {
			return Reply{}, err
		}
		if b != nil {
			rep, err := row.DecodeReply(b)
			if rep.Replayed = true; err == nil && rep.Attr != nil {
				var in *row.Inode
				if in, err = tx.v.InodeRow(rep.Attr.Ino); in != nil {
					rep.Attr.Flags |= in.Flags & row.MarkFlags
				}
			}
			return rep, err
		}
	case c.Seq-max(tally.Acked, c.Acked) >= PendingMax:
		return Reply{Errno: dfs.EINVAL}, nil
	}

	c.Cred = tally.Restrict.Squash(c.Cred)
	inodes, chunks := tally.Inodes, tally.Chunks
	rep, err := tx.run()
	if err != nil {
		return Reply{}, err
	}
	if rep.Errno != dfs.OK || rep.StaleMap {
		tally.Inodes, tally.Chunks = inodes, chunks
	}
	if op, ok := c.Op.(*CloseSession); ok && op.Session == c.Session && rep.Errno == dfs.OK {
		return rep, nil // there is nothing to keep the answer in
	}
	if c.Acked > tally.Acked {
		if err := tx.forget(tally.Acked, c.Acked); err != nil {
			return Reply{}, err
		}
		tally.Acked = c.Acked
	}
	tally.Last = max(tally.Last, c.Seq)
	tally.Add(tx.counts)
	if err := tx.t.Set(row.AppendKey1(tx.key[:0], row.KindTally, uint64(c.Session)), tally.Encode(tx.value[:0])); err != nil {
		return Reply{}, err
	}
	k := row.AppendKey2(tx.key[:0], row.KindReply, uint64(c.Session), c.Seq)
	return rep, tx.t.Set(k, row.EncodeReply(tx.value[:0], &rep))
}

// run carries out the operation, and makes its reply from the errno.
func (tx *tx) run() (Reply, error) {
	var rep Reply
	err := tx.admit()
	if err == nil {
		rep, err = tx.c.Op.apply(tx)
	}
	if err == nil && rep.StaleMap {
		tx.refused()
		return rep, nil
	}
	if err == nil {
		return tx.finish(rep)
	}
	var verdict dfs.Errno
	if !errors.As(err, &verdict) {
		return Reply{}, err
	}
	tx.refused()
	rep.Errno = verdict
	rep.Attr = nil
	return rep, nil
}

// admit makes the checks that come before every operation.
func (tx *tx) admit() error {
	if err := tx.restricted(); err != nil {
		return err
	}
	if err := tx.checkProtections(); err != nil {
		return err
	}
	return tx.checkPremises()
}

// finish completes the reply of an operation that has succeeded, and writes what it has changed in memory.
func (tx *tx) finish(rep Reply) (Reply, error) {
	if err := tx.markVacated(); err != nil {
		return Reply{}, err
	}
	rep.Orphaned, rep.Outdoes, rep.TrashGrowth = tx.orphans, tx.outdoes, tx.trashed
	if err := tx.followDigests(); err != nil {
		return Reply{}, err
	}
	if err := versions.MarkHollow(tx.t, tx.t, tx.inodes, tx.anyInode); err != nil {
		return Reply{}, err
	}
	if err := tx.flush(); err != nil {
		return Reply{}, err
	}
	return rep, tx.noteEvents(rep)
}

// restricted refuses what the session may not do.
func (tx *tx) restricted() error {
	if tx.tally == nil || tx.tally.Restrict&dfs.ReadOnly == 0 {
		return nil
	}
	switch tx.c.Op.(type) {
	case *GrantIDs, *CloseSession, *SetLock, *PutLocks:
		return nil // of the session, not of the file system
	}
	return dfs.EROFS
}

// refused discards what the operation has changed in memory.
func (tx *tx) refused() {
	invariant.Check(len(tx.orphans) == 0, "meta: %T was refused after it had orphaned %v", tx.c.Op, tx.orphans)
	tx.counts = row.Counts{}
}

// forgetOneByOne is up to how many answers are deleted by key, without a search for those that exist. A mount
// acknowledges a whole batch of changes at once, and nearly each of its numbers has an answer.
const forgetOneByOne = 1024

// forget deletes the kept answers of the session in [from, to).
func (tx *tx) forget(from, to uint64) error {
	id := uint64(tx.c.Session)
	if to-from <= forgetOneByOne {
		for seq := max(from, 1); seq < to; seq++ {
			if err := tx.t.Delete(row.AppendKey2(tx.key[:0], row.KindReply, id, seq)); err != nil {
				return err
			}
		}
		return nil
	}
	return tx.deleteRows(row.Key2(row.KindReply, id, from), row.Key2(row.KindReply, id, to))
}

// deleteRows deletes all rows in [lo, hi).
func (tx *tx) deleteRows(lo, hi []byte) error {
	_, err := tx.deleteSome(lo, hi, -1)
	return err
}

// deleteSome deletes at most limit rows in [lo, hi), or all if limit is negative, and returns their number.
func (tx *tx) deleteSome(lo, hi []byte, limit int) (int, error) {
	if limit == 0 {
		return 0, nil
	}
	var keys [][]byte
	err := tx.t.Scan(lo, hi, func(k, _ []byte) (bool, error) {
		keys = append(keys, append([]byte(nil), k...))
		return len(keys) != limit, nil
	})
	if err != nil {
		return 0, err
	}
	for _, k := range keys {
		if err := tx.t.Delete(k); err != nil {
			return 0, err
		}
	}
	return len(keys), nil
}

// Refuse stands for a command that the leader has refused, so that a retry gets the same answer.
type Refuse struct{ Errno dfs.Errno }

func (o *Refuse) apply(*tx) (Reply, error) { return Reply{}, cmp.Or(o.Errno, dfs.EINVAL) }

// needSession refuses commands that need a client's session.
func (tx *tx) needSession() error {
	if tx.tally == nil {
		return dfs.EINVAL
	}
	return nil
}

// needOwn refuses commands that only the masters can give.
func (tx *tx) needOwn() error {
	if tx.tally != nil {
		return fmt.Errorf("%T by a session: %w", tx.c.Op, dfs.EINVAL)
	}
	return nil
}
