package client

import (
	"context"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// sendLocks sends the leader the locks that were set in memory. The caller holds the gate.
func (fs *FS) sendLocks(ctx context.Context, fl *fileLocks, ino dfs.Ino) error {
	l := fs.leases
	l.mu.Lock()
	held, unsent := fl.held, fl.unsent
	l.mu.Unlock()
	if !unsent {
		return nil
	}
	s := fs.session.Load()
	done := make(chan error, 1)
	l.mu.Lock()
	fs.changes.add(&change{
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
	if n := l.inodes[ino]; n != nil {
		n.locksUnsent = false
	}
	if err == nil || len(held) == 0 {
		return nil
	}
	// Another session has a lock that this client had under its lease. That cannot happen. If it
	// does, the programs here must not continue as if they had the lock.
	fs.cfg.Logger.Error("another client has locks that this client had set under a lease; please report this", "inode", uint64(ino), "err", err)
	fs.mismatches.Add(1)
	fl.held = nil
	fl.note(fs.cfg.Journal, ino)
	fs.wg.Go(func() { fs.loseLocksOf(ino, held) })
	return nil
}

// sendLocksOf is sendLocks for a lease that is about to go.
func (fs *FS) sendLocksOf(ino dfs.Ino) {
	l := fs.leases
	fl := l.enterLocks(ino)
	defer l.leaveLocks(ino, fl)
	if l.awaitClosing(fs.ctx, fl, func(dfs.Lock) bool { return true }) != nil || fl.lock(fs.ctx) != nil {
		return
	}
	defer fl.unlock()
	if err := fs.sendLocks(fs.ctx, fl, ino); err != nil && fs.ctx.Err() == nil {
		fs.cfg.Logger.Warn("cannot send locks to the leader", "inode", uint64(ino), "err", err)
	}
}

// sendAllLocks sends a new leader the locks that were set under leases of the last one.
func (fs *FS) sendAllLocks() {
	l := fs.leases
	l.mu.Lock()
	var inos []dfs.Ino
	for ino, fl := range l.locks {
		if fl.unsent {
			inos = append(inos, ino)
		}
	}
	l.mu.Unlock()
	for _, ino := range inos {
		fs.sendLocksOf(ino)
	}
}
