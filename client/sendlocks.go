package client

import (
	"context"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// sendLocks sends the leader the locks that were set in memory. The caller holds the gate.
func (t *lockTable) sendLocks(ctx context.Context, fl *fileLocks, ino dfs.Ino) error {
	l := t.leases
	l.mu.Lock()
	held, unsent := fl.held, fl.unsent
	l.mu.Unlock()
	if !unsent {
		return nil
	}
	s := t.link.current.Load()
	done := make(chan error, 1)
	l.mu.Lock()
	t.changes.add(&change{
		session: s, mutation: putLocks(ino, held), bytes: 64 * (1 + len(held)), urgent: true,
		answered: func(reply *metapb.MutateReply, err error) {
			if err == nil {
				err = rpc.Errno(reply.Replies[0].Errno)
			}
			done <- err
		},
	})
	l.mu.Unlock()
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err != nil && !rpc.IsVerdict(err) {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	fl.unsent = false
	fl.entry.Set(locksUnsent, 0)
	if n := l.entry(ino); n != nil {
		n.locksUnsent = false
	}
	if err == nil || len(held) == 0 {
		return nil
	}
	// Another session has a lock that this client had under its lease. That cannot happen. If it
	// does, the programs here must not continue as if they had the lock.
	t.life.logger.Error("another client has locks that this client had set under a lease; please report this", "inode", uint64(ino), "err", err)
	t.changes.mismatches.Add(1)
	fl.held = nil
	fl.note(t.life.journal, ino)
	t.life.wg.Go(func() { t.lost(ino, held) })
	return nil
}

// sendLocksOf is sendLocks for a lease that is about to go.
func (t *lockTable) sendLocksOf(ino dfs.Ino) {
	fl := t.enterLocks(ino)
	defer t.leaveLocks(ino, fl)
	if t.awaitClosing(t.life.ctx, fl, func(dfs.Lock) bool { return true }) != nil || fl.lock(t.life.ctx) != nil {
		return
	}
	defer fl.unlock()
	if err := t.sendLocks(t.life.ctx, fl, ino); err != nil && t.life.ctx.Err() == nil {
		t.life.logger.Warn("cannot send locks to the leader", "inode", uint64(ino), "err", err)
	}
}

// sendAllLocks sends a new leader the locks that were set under leases of the last one.
func (t *lockTable) sendAllLocks() {
	l := t.leases
	l.mu.Lock()
	var inos []dfs.Ino
	for ino, fl := range t.files {
		if fl.unsent {
			inos = append(inos, ino)
		}
	}
	l.mu.Unlock()
	for _, ino := range inos {
		t.sendLocksOf(ino)
	}
}
