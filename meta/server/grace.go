package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/rpc"
)

// beginGrace begins the grace period: the sessions may have valid leases of the last leader.
func (t *leaseTable) beginGrace(sessions []meta.Session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range sessions {
		s := t.recordLocked(sessions[i].ID)
		s.seen, s.intents, s.revoked = time.Now(), sessions[i].Intents, sessions[i].Void
		t.setStateLocked(s, sessionAwaited)
	}
	t.endGraceLocked()
	if !t.over {
		t.l.Go(func() {
			wait.For(t.l.ctx, t.l.s.leaseTime()+t.l.s.leaseSlack())
			t.endGrace()
		})
	}
}

// endGrace ends the grace period although some sessions have not attached. It first ends those that may have
// acknowledged an fsync that the masters do not know. Then it revokes the leases of the rest in the replicated state.
func (t *leaseTable) endGrace() {
	var wg sync.WaitGroup
	t.mu.Lock()
	for _, s := range t.awaitedLocked() {
		if s.intents {
			done := t.endingLocked(s)
			wg.Go(func() { t.l.endSession(s.id, done, "it has not attached to the new leader") })
		}
	}
	t.mu.Unlock()
	wg.Wait()
	// Changes that these sessions are sending now come before the end of the grace period, and no others after it.
	// A client that gets a reply then would keep what was there before the change.
	t.mu.Lock()
	var late []dfs.SessionID
	for _, s := range t.awaitedLocked() {
		late = append(late, s.id)
	}
	t.mu.Unlock()
	for _, id := range late {
		done, err := t.fence(t.l.ctx, id)
		if err != nil {
			return // the term is over
		}
		defer done()
	}
	if len(late) > 0 && !t.goOnWithout(late) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.awaitedLocked() {
		t.setStateLocked(s, sessionDetached)
	}
}

// +checklocks:t.mu
func (t *leaseTable) awaitedLocked() (list []*session) {
	for _, s := range t.sessions {
		if s.state == sessionAwaited {
			list = append(list, s)
		}
	}
	return list
}

// awaitedCount returns the number of sessions that the grace period waits for.
func (t *leaseTable) awaitedCount() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.awaiting
}

// +checklocks:t.mu
func (t *leaseTable) endGraceLocked() {
	if t.awaiting == 0 && !t.over {
		t.over = true
		close(t.graceOver)
	}
}

// ready waits until the grace period is over.
func (t *leaseTable) ready(ctx context.Context) error {
	select {
	case <-t.graceOver:
		return nil
	default:
	}
	select {
	case <-t.graceOver:
		return nil
	case <-t.l.ctx.Done():
		return t.l.s.notReady()
	case <-ctx.Done():
		return rpc.Unavailable("waiting for the clients of the last leader: %v", ctx.Err())
	}
}

// tooLate reports whether a session attaches with bytes written under leases of the last leader when other sessions may
// have changed the files already.
func (t *leaseTable) tooLate(id dfs.SessionID, keep []uint64, term uint64) bool {
	return len(keep) > 0 && !t.honours(id, term)
}

// honours reports whether changes count that a session made under leases from the leader of a term. They do if the
// session is attached, or if no leader since that term has let other sessions change the same. Old clients do not
// know the term, which is 0 then.
func (t *leaseTable) honours(id dfs.SessionID, term uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	switch {
	case s == nil:
		return !t.over
	case s.state == sessionAttached:
		return true
	}
	return !t.over && s.state != sessionAbandoned && (term == 0 || term >= s.revoked)
}

// revokeOld has the next leaders know that this one continues without some sessions. While an old master could not
// understand that, it ends the sessions.
func (l *leadership) revokeOld(sessions []dfs.SessionID) bool {
	if l.s.node.Level() < meta.LevelOf(&meta.VoidLeases{}) {
		for _, id := range sessions {
			l.endSession(id, l.leases.ending(id), "it has not attached to the new leader")
		}
		return l.ctx.Err() == nil
	}
	return l.revokeBefore(l.term, sessions)
}

// revokeBefore revokes the leases that sessions have from leaders of terms before one.
func (l *leadership) revokeBefore(term uint64, sessions []dfs.SessionID) bool {
	slices.Sort(sessions)
	for some := range slices.Chunk(sessions, revokeMost) {
		command := meta.Command{Time: l.s.now(), Op: &meta.VoidLeases{Term: term, Sessions: some}}
		for {
			_, err := l.s.node.ProposeIn(l.ctx, l.term, []meta.Command{command})
			if err == nil {
				break
			}
			l.log("cannot revoke the leases of silent sessions", err)
			if !wait.For(l.ctx, endPause) {
				return false
			}
		}
	}
	return true
}

const revokeMost = 1024 // sessions in one command
