package locks

import (
	"context"
	"slices"
	"sync"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/queue"
	"dfs/client/journal"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// sendLocks sends the leader the locks that were set in memory. The caller holds the gate.
func (t *Table) sendLocks(ctx context.Context, fl *fileLocks, ino dfs.Ino) error {
	l := t.leases
	unsent := false
	held := lease.With(l, func() dfs.Locks {
		unsent = fl.unsent
		return fl.held
	})
	if !unsent {
		return nil
	}
	s := t.link.Current.Load()
	done := make(chan error, 1)
	l.With(func() {
		t.changes.Add(&queue.Change{
			Session: s, Mutation: putLocks(ino, held), Bytes: 64 * (1 + len(held)), Urgent: true,
			Answered: func(reply *metapb.MutateReply, err error) {
				if err == nil {
					err = rpc.Errno(reply.Replies[0].Errno)
				}
				done <- err
			},
		})
	})
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err != nil && !rpc.IsVerdict(err) {
		return err
	}
	l.With(func() {
		fl.unsent = false
		fl.entry.Set(journal.LocksUnsent, 0)
		if n := l.Entry(ino); n != nil {
			n.LocksUnsent = false
		}
		if err == nil || len(held) == 0 {
			return
		}
		// Another session has a lock that this client had under its lease. That cannot happen. If it
		// does, the programs here must not continue as if they had the lock.
		t.life.Logger.Error("another client has locks that this client had set under a lease; please report this", "inode", uint64(ino), "err", err)
		t.changes.Mismatches.Add(1)
		fl.held = nil
		fl.note(t.life.Journal.Load(), ino)
		t.life.Tasks.Go(func() { t.lost(ino, held) })
	})
	return nil
}

// SendLocksOf is sendLocks for a lease that is about to go.
func (t *Table) SendLocksOf(ino dfs.Ino) {
	fl := t.enterLocks(ino)
	defer t.leaveLocks(ino, fl)
	if t.awaitClosing(t.life.Ctx, fl, func(dfs.Lock) bool { return true }) != nil || fl.lock(t.life.Ctx) != nil {
		return
	}
	defer fl.unlock()
	if err := t.sendLocks(t.life.Ctx, fl, ino); err != nil && t.life.Ctx.Err() == nil {
		t.life.Logger.Warn("cannot send locks to the leader", "inode", uint64(ino), "err", err)
	}
}

// SendAllLocks sends a new leader the locks that were set under leases of the last one.
func (t *Table) SendAllLocks() {
	l := t.leases
	var inos []dfs.Ino
	l.With(func() {
		for ino, fl := range t.files {
			if fl.unsent {
				inos = append(inos, ino)
			}
		}
	})
	for batch := range slices.Chunk(inos, queue.LocksMax) { // the queue joins them, and a new leader does not wait for long
		var all sync.WaitGroup
		for _, ino := range batch {
			all.Go(func() { t.SendLocksOf(ino) })
		}
		all.Wait()
	}
}

// LostText is the line of the log.
const LostText = "the locks of a file ended with the session: reads and writes through it fail until the program unlocks or closes it"

// LoseAllLocks drops all locks, because their session has ended.
func (t *Table) LoseAllLocks() {
	l := t.leases
	lost := map[dfs.Ino]dfs.Locks{}
	var entries []*journal.Entry
	l.With(func() {
		for ino, fl := range t.files {
			if len(fl.held) > 0 && !ino.IsLockName() {
				lost[ino] = fl.held
			}
			fl.held, fl.unsent = nil, false
			entries, fl.entry = append(entries, fl.entry), nil
			if fl.users == 0 {
				delete(t.files, ino)
			}
		}
	})
	for ino, held := range lost {
		t.life.Logger.Error(LostText, "inode", uint64(ino))
		t.lost(ino, held)
	}
	for _, e := range entries { // now the journal has the loss
		e.Free()
	}
}
