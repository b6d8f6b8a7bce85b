package lease

import (
	"context"
	"sync"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/rpc"
)

// BeginGrace begins the grace period: the sessions may have valid leases of the last leader.
func (t *Table) BeginGrace(sessions []meta.Session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range sessions {
		s := t.recordLocked(sessions[i].ID)
		s.seen, s.intents, s.revoked = time.Now(), sessions[i].Intents, sessions[i].Void
		t.setStateLocked(s, sessionAwaited)
	}
	t.endGraceLocked()
	if !t.over {
		t.term.Go(func() {
			wait.For(t.term.Context(), t.Longest())
			t.endGrace()
		})
	}
}

// endGrace ends the grace period although some sessions have not attached. It first ends those that may have
// acknowledged an fsync that the masters do not know. Then it revokes the leases of the rest in the replicated state.
func (t *Table) endGrace() {
	var wg sync.WaitGroup
	t.mu.Lock()
	for _, s := range t.awaitedLocked() {
		if s.intents {
			done := t.endingLocked(s)
			wg.Go(func() { t.cfg.EndSession(s.id, done, "it has not attached to the new leader") })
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
		done, err := t.Fence(t.term.Context(), id)
		if err != nil {
			return // the term is over
		}
		defer done()
	}
	if len(late) > 0 && !t.cfg.GoOnWithout(late) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.awaitedLocked() {
		t.setStateLocked(s, sessionDetached)
	}
}

// +checklocks:t.mu
func (t *Table) awaitedLocked() (list []*session) {
	for _, s := range t.sessions {
		if s.state == sessionAwaited {
			list = append(list, s)
		}
	}
	return list
}

// AwaitedCount returns the number of sessions that the grace period waits for.
func (t *Table) AwaitedCount() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.awaiting
}

// +checklocks:t.mu
func (t *Table) endGraceLocked() {
	if t.awaiting == 0 && !t.over {
		t.over = true
		close(t.graceOver)
	}
}

// Ready waits until the grace period is over.
func (t *Table) Ready(ctx context.Context) error {
	select {
	case <-t.graceOver:
		return nil
	default:
	}
	select {
	case <-t.graceOver:
		return nil
	case <-t.term.Context().Done():
		return t.term.NotReady()
	case <-ctx.Done():
		return rpc.Unavailable("waiting for the clients of the last leader: %v", ctx.Err())
	}
}

// TooLate reports whether a session attaches with bytes written under leases of the last leader when other sessions may
// have changed the files already.
func (t *Table) TooLate(id dfs.SessionID, keep []uint64, term uint64) bool {
	return len(keep) > 0 && !t.Honours(id, term)
}

// Honours reports whether changes count that a session made under leases from the leader of a term. They do if the
// session is attached, or if no leader since that term has let other sessions change the same. Old clients do not
// know the term, which is 0 then.
func (t *Table) Honours(id dfs.SessionID, term uint64) bool {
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
