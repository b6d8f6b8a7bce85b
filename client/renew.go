package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"dfs"
	appender "dfs/client/append"
	"dfs/internal/activity"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// renewal is the opening of another session. err is set before done is closed.
type renewal struct {
	done chan struct{}
	err  error
}

// renew waits until another session has taken the place of old, and returns it. It fails if the masters refuse that.
func (k *link) renew(ctx context.Context, old *session) (*session, error) {
	for {
		k.renewMu.Lock()
		if s := k.current.Load(); s != old {
			k.renewMu.Unlock()
			return s, nil
		}
		if k.life.ctx.Err() != nil || k.leaving {
			k.renewMu.Unlock()
			return nil, rpc.ErrClosed
		}
		if k.renewal == nil {
			r := &renewal{done: make(chan struct{})}
			k.renewal = r
			k.life.wg.Go(func() {
				r.err = k.on.expired()
				k.renewMu.Lock()
				k.renewal = nil
				k.renewMu.Unlock()
				close(r.done)
			})
		}
		r := k.renewal
		k.renewMu.Unlock()
		select {
		case <-r.done:
			if r.err != nil {
				return nil, r.err
			}
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// replace opens a session in place of an expired one. Files stay open: a heartbeat lists them for
// the leader before any other request uses the session.
func (fs *FS) replace() error {
	if fs.link.isOfOtherHistory() {
		return errOtherHistory
	}
	if !fs.link.isWithdrawn() {
		fs.cfg.Logger.Warn("the session has expired, opening another one")
	}
	fs.leases.endSession()
	fs.kernel.invalidateAll()
	if fs.memory.InUse() > 0 { // the next session would take the leases for these writes, and hold other mounts up again
		fs.link.peers.AwaitServers(fs.ctx)
	}
	s, err := fs.openSession(fs.ctx)
	if err != nil {
		return fmt.Errorf("cannot open a session: %w", err)
	}
	// Queued changes are lost. Uncommitted bytes are written again.
	fs.dropAllPages(false)
	fs.forgetAll(fs.leases.dropAll())
	if last := fs.link.id(); uint64(s.id) <= last || uint64(s.id)/dfs.RestoreJump != last/dfs.RestoreJump { // an admin has restored a backup
		fs.leases.mu.Lock()
		fs.kernel.keptPages.doubtAll()
		fs.leases.mu.Unlock()
	}
	fs.locks.loseAllLocks()
	reply, err := fs.beat(fs.ctx, s, beat{complete: true})
	if err != nil && fs.ctx.Err() == nil {
		fs.cfg.Logger.Warn("cannot report the open files to the leader", "err", err)
	}
	if err := fs.checkHistory(s); err != nil {
		s.finish() // it expires
		return err
	}
	fs.checkUncommitted(s, reply.GetLeaderTerm())
	for _, a := range *fs.appenders.Load() {
		a.Reset(s.id)
	}
	fs.link.noteSession(s)
	fs.leases.noteInJournal()
	old := fs.link.current.Swap(s)
	old.finish()
	fs.cfg.Logger.Info("session opened", "session", s.id.String())
	fs.life.wg.Go(fs.checkOpen)
	return nil
}

// checkUncommitted finds files with uncommitted bytes that another client has changed since the
// lease was lost. Their bytes come too late, and the next fsync or close reports that. On the other
// files it acquires the exclusive lease for session s, so that no other client changes them before
// the bytes are committed. term is that of the leader that knows s; 0: none does.
func (fs *FS) checkUncommitted(s *session, term uint64) {
	attached := false
	for _, in := range fs.snapshot() {
		in.mu.Lock()
		written := in.data.shown()
		in.mu.Unlock()
		if !written {
			continue
		}
		if !attached && term != 0 {
			// The leader grants leases only to sessions that have asked for them in a heartbeat.
			_, err := ask(fs.ctx, fs.link, metapb.MetaClient.Heartbeat, func(uint64) *metapb.HeartbeatRequest {
				return &metapb.HeartbeatRequest{Session: uint64(s.id), LeaderTerm: term, AttachedTerm: term, Understands: features}
			})
			if attached = err == nil; attached {
				fs.leases.lastTerm.Store(term)
			}
		}
		reply, err := ask(fs.ctx, fs.link, metapb.MetaClient.Acquire, func(uint64) *metapb.AcquireRequest {
			return &metapb.AcquireRequest{Session: uint64(s.id), Ino: uint64(in.ino)}
		})
		switch {
		case fs.ctx.Err() != nil:
			return
		case reply == nil:
			fs.cfg.Logger.Error("writes are lost: the lease had ended, and another client may have changed the file since", "inode", uint64(in.ino), "err", err)
			in.loseLateWrites(dfs.EIO)
		case err != nil || in.changedSince(reply.Attr.GetChange(), rpc.TimeFromProto(reply.Attr.GetMtime())):
			fs.cfg.Logger.Error("writes are lost: the lease had ended, and another client has changed the file since", "inode", uint64(in.ino))
			in.loseLateWrites(dfs.EIO)
		default:
			fs.leases.noteAcquired(in.ino, reply.Leases)
		}
	}
}

// awaitLeases waits, before uncommitted bytes are shown, until the client has valid leases again. A
// client that was stopped for long may have lost its session, and another one may have changed the
// file.
func (fs *FS) awaitLeases(ctx context.Context, ino dfs.Ino) error {
	l := fs.leases
	if l.valid() {
		return nil
	}
	defer fs.life.activity.Wait(ctx, activity.Leader).End()
	in := fs.find(ino)
	if in == nil {
		return nil
	}
	defer in.release()
	ctx, cancel := fs.life.bound(ctx)
	defer cancel()
	for !l.valid() {
		in.mu.Lock()
		written := in.data.shown()
		in.mu.Unlock()
		if !written {
			return nil
		}
		fs.link.beatNow()
		if err := pauseFor(ctx, confirmPoll); err != nil {
			return err
		}
	}
	return nil
}

const confirmPoll = 20 * time.Millisecond

// changedSince reports whether another client has changed a file since its uncommitted bytes were
// written. change and mtime are the leader's. If the reply to a commit was lost, mtime is that of a
// submitted piece, or the one that a program has set since.
func (in *inode) changedSince(change uint64, mtime dfs.Time) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	kept := change == in.data.base+1 && mtime == in.attr.Mtime
	return change > in.data.base && !slices.ContainsFunc(in.data.submitted, func(p *appender.Piece) bool {
		return p.Mtime == mtime || kept && p.Mtime == dfs.Time{}
	})
}

// checkOpen finds open files that the leader has freed, because they had no name and the session
// expired.
func (fs *FS) checkOpen() {
	for _, in := range fs.snapshot() {
		in.mu.Lock()
		unsafe := len(in.data.submitted) > 0 || in.data.isDirty()
		in.mu.Unlock()
		if !unsafe {
			continue
		}
		_, err := fs.GetAttr(fs.ctx, in.ino)
		if errors.Is(err, dfs.ESTALE) || errors.Is(err, dfs.ENOENT) {
			in.loseWrites(dfs.EIO)
		}
	}
}
