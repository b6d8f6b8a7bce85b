package lease

import (
	"context"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// sessionState is what a session may do. docs/internals/new-leader.md has the table of states and changes.
type sessionState uint8

const (
	sessionGone      sessionState = iota // the leader does not know the session, or has ended it
	sessionAwaited                       // it may have valid leases of the last leader
	sessionDetached                      // it has no leases
	sessionAttached                      // it may have leases
	sessionSilent                        // its leases have expired, and it may come back
	sessionEnding                        // the leader is ending it, and renews no leases
	sessionAbandoned                     // its last fsyncs cannot be read yet, and it has leases only on their files
)

// String is the name of a state in the docs.
func (s sessionState) String() string {
	return [...]string{"gone", "awaited", "detached", "attached", "silent", "ending", "abandoned"}[s]
}

// session is a client's session as the leader knows it. Table.mu guards it. What the session has open is in
// openFiles, under the lock of the reaper.
type session struct {
	id    dfs.SessionID
	state sessionState // never silent or ending: see stateAt
	moved wait.News    // to another state
	phase meta.Phase   // it stays detached while it rests
	met   bool         // this leader has had a heartbeat of it
	seen  time.Time    // the last heartbeat
	until time.Time    // no lease is valid after it

	leases      map[dfs.Ino]*lease
	listed      int                // those in Table.ages
	peak        int                // the most since the map was made
	recalls     map[dfs.Ino]*lease // leases that the leader wants back
	sentRecalls map[dfs.Ino]uint64 // serials of the recalls that the stream has carried
	wake        wait.Kick          // there are recalls to send
	lockers     []*lockedWait      // its changes that yield to a recall
	all         sessionRecalls
	grants      map[dfs.Account]*grant
	features    uint32        // of its client: see metapb.Feature
	heir        dfs.SessionID // of the process that has taken its mount over
	bequest     []uint64      // files whose leases the heir gets when this session ends
	journaled   []uint64      // see Bequeath; sorted
	top         dfs.Ino       // its programs reach only what is below this folder; 0: all

	reader  bool   // it has changed nothing in memory under the leases of the last leader
	intents bool   // it may have acknowledged an fsync that only chunk servers know of: see meta.Session
	revoked uint64 // its leases from leaders of terms before this one are revoked: see meta.Session

	ends  int       // attempts to end it that are under way
	stuck time.Time // since when it cannot be ended, because its intents cannot be read

	unread   []dfs.Layout           // see Withhold
	withheld map[dfs.Ino]lastWriter // who has synced its files last, when it was abandoned
	unknown  bool                   // it was abandoned with leases of the last leader, or its heir has them: see claim
	forebear *session               // an abandoned session whose files this one has inherited; nil: none

	changes int       // requests under way with changes that it made under leases
	fences  int       // while there are any, no such request begins
	idle    wait.News // changes is 0
}

// stateAt returns the state at a time. An attempt to end a session that fails leaves it as it was.
func (s *session) stateAt(now time.Time) sessionState {
	switch {
	case s.state == sessionGone:
	case s.ends > 0:
		return sessionEnding
	case s.state == sessionAttached && !now.Before(s.until):
		return sessionSilent
	}
	return s.state
}

// recordLocked finds or makes the record of a session. tidySessionLocked forgets it if the session is gone.
//
// +checklocks:t.mu
func (t *Table) recordLocked(id dfs.SessionID) *session {
	s := t.sessions[id]
	if s == nil {
		s = &session{id: id, leases: map[dfs.Ino]*lease{}, recalls: map[dfs.Ino]*lease{}, sentRecalls: map[dfs.Ino]uint64{}, wake: wait.NewKick()}
		t.sessions[id] = s
	}
	return s
}

// +checklocks:t.mu
func (t *Table) tidySessionLocked(s *session) {
	underWay := s.ends != 0 || s.changes != 0 || s.fences != 0
	if s.state == sessionGone && !underWay && s.stuck.IsZero() {
		delete(t.sessions, s.id)
	}
}

// hasExclusive reports whether the session has the exclusive lease on an inode. The caller holds Table.mu.
func (s *session) hasExclusive(ino dfs.Ino) bool {
	h := s.leases[ino]
	return h != nil && h.exclusive
}

// setStateLocked changes the state of a session. The grace period ends with the last session that is awaited.
//
// +checklocks:t.mu
func (t *Table) setStateLocked(s *session, state sessionState) {
	was := s.state
	s.state = state
	s.moved.Wake()
	if state == sessionAwaited {
		t.awaiting++
		if !s.reader {
			t.writers++
		}
	}
	if was == sessionAwaited {
		t.awaiting--
		if !s.reader {
			t.writers--
		}
		t.endGraceLocked()
	}
}

// stateOf returns the state of a session now.
func (t *Table) stateOf(id dfs.SessionID) sessionState {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		return s.stateAt(time.Now())
	}
	return sessionGone
}

// IsGone reports whether the leader does not know a session, or has ended it.
func (t *Table) IsGone(id dfs.SessionID) bool { return t.stateOf(id) == sessionGone }

// Knows reports whether there is such a session, and the leader has not abandoned it.
func (t *Table) Knows(id dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s != nil && s.state != sessionGone && s.state != sessionAbandoned
}

// IsAbandoned reports whether the leader has abandoned a session, which it may be trying to end again.
func (t *Table) IsAbandoned(id dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	return s != nil && s.state == sessionAbandoned
}

// Heard notes a heartbeat, or the first time that the leader learns of a session.
func (t *Table) Heard(id dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.recordLocked(id)
	if s.state == sessionAbandoned {
		return
	}
	if !s.met {
		s.met = true
		t.stirLocked(s)
	}
	if s.state == sessionDetached && !s.phase.Rests() && time.Since(s.seen) > t.Longest() { // it has missed a grace period
		t.lateness.note(time.Now(), true)
	}
	if s.seen = time.Now(); s.state == sessionGone {
		t.setStateLocked(s, sessionDetached)
	}
}

// Idle returns the time since the last heartbeat of a session.
func (t *Table) Idle(id dfs.SessionID) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil && s.state != sessionGone {
		return time.Since(s.seen)
	}
	return 0
}

// Attach gives a session leases, or renews those that it has. It returns a validity of 0 while the leader is ending the
// session, and when the session has kept a recalled lease for too long.
//
// An awaited session keeps its exclusive leases on the files in keep, which have unwritten bytes, and gets shared ones
// on the inodes in named, of which its kernel has names or pages. All other leases of the last leader are revoked.
func (t *Table) Attach(id dfs.SessionID, keep, named []uint64) (valid time.Duration, kept []*metapb.Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.recordLocked(id)
	if s.ends > 0 || s.state == sessionAbandoned || s.phase.Rests() {
		return 0, nil
	}
	if s.state != sessionAttached {
		if t.stirLocked(s); s.state == sessionAwaited {
			for _, ino := range keep {
				t.grantLocked(s, dfs.Ino(ino), t.entryLocked(dfs.Ino(ino)), true)
			}
			for _, ino := range named {
				t.grantSharedLocked(s, dfs.Ino(ino))
			}
		}
		t.setStateLocked(s, sessionAttached)
		if t.holdsLocked(s) {
			t.askFlushLocked(s, t.flushes)
		}
	} else {
		t.lateness.note(time.Now(), time.Until(s.until) < t.Longest()/2)
	}
	// The client asks again for what it keeps when it did not get the first reply.
	for _, ino := range keep {
		if h := s.leases[dfs.Ino(ino)]; h != nil && h.exclusive {
			kept = append(kept, t.toProtoLocked(dfs.Ino(ino), h))
		}
	}
	for _, ino := range named {
		if h := s.leases[dfs.Ino(ino)]; h != nil && !h.pagesOnly {
			kept = append(kept, t.toProtoLocked(dfs.Ino(ino), h))
		}
	}
	for _, h := range s.recalls {
		if t.isOverdue(s, h) {
			return 0, nil
		}
	}
	valid = t.leaseTime()
	s.until, s.stuck = time.Now().Add(valid+t.leaseSlack()), time.Time{}
	return valid, kept
}

// isOverdue reports whether a session has kept a recalled lease for too long. One that is cut off gets less time.
//
// +checklocks:t.mu
func (t *Table) isOverdue(s *session, h *lease) bool {
	waited := time.Since(h.recalled)
	if waited > recallMax {
		return true
	}
	return waited > t.leaseTime() && t.cfg.CutOff != nil && t.cfg.CutOff(s.id)
}

// IsAttached reports whether a session has attached to this leader.
func (t *Table) IsAttached(id dfs.SessionID) bool { return t.attached(id) != nil }

// attached finds a session that has attached to this leader; nil when it has not.
func (t *Table) attached(id dfs.SessionID) *session {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.attachedLocked(id)
}

// +checklocks:t.mu
func (t *Table) attachedLocked(id dfs.SessionID) *session {
	if s := t.sessions[id]; s != nil && s.state == sessionAttached {
		return s
	}
	return nil
}

// Admit lets a request begin with changes that a session made under leases. It fails while the session is fenced. done
// ends the request.
func (t *Table) Admit(id dfs.SessionID) (done func(), ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.recordLocked(id)
	if s.fences > 0 {
		return nil, false
	}
	s.changes++
	t.stirLocked(s)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if s.changes--; s.changes == 0 {
			s.idle.Wake()
			t.tidySessionLocked(s)
		}
	}, true
}

// Fence lets no request begin with changes that a session made under leases, until done. It waits for those that are
// under way.
func (t *Table) Fence(ctx context.Context, id dfs.SessionID) (done func(), err error) {
	t.mu.Lock()
	s := t.recordLocked(id)
	s.fences++
	var idle <-chan struct{}
	if s.changes > 0 {
		idle = s.idle.Next()
	}
	t.mu.Unlock()
	done = func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		s.fences--
		t.tidySessionLocked(s)
	}
	if idle == nil {
		return done, nil
	}
	select {
	case <-idle:
		return done, nil
	case <-t.term.Context().Done():
		err = t.term.NotReady()
	case <-ctx.Done():
		err = rpc.Unavailable("waiting for the last changes of the session: %v", ctx.Err())
	}
	done()
	return nil, err
}

// Ending begins an attempt to end a session: its leases are not renewed until done. The session goes on if it is still there
// then.
func (t *Table) Ending(id dfs.SessionID) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.endingLocked(t.recordLocked(id))
}

// +checklocks:t.mu
func (t *Table) endingLocked(s *session) (done func()) {
	s.ends++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		s.ends--
		t.tidySessionLocked(s)
	}
}

// Expired lists the sessions without a heartbeat for their time to live.
func (t *Table) Expired(ttl time.Duration) (ids []dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	due := time.Now().Add(-ttl)
	for id, s := range t.sessions {
		if s.state != sessionGone && s.seen.Before(due) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Expire is ending for a session without a heartbeat for its time to live. It fails when the session is back, or when
// the leader is ending it already.
func (t *Table) Expire(id dfs.SessionID, ttl time.Duration) (done func(), ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, now := t.sessions[id], time.Now()
	if s == nil || now.Sub(s.seen) <= ttl || t.lateness.spares(now, s.seen.Add(ttl)) {
		return nil, false
	}
	switch s.stateAt(now) {
	case sessionGone, sessionAttached, sessionEnding:
		return nil, false
	}
	return t.endingLocked(s), true
}

// StuckFor notes that a session could not be ended at a time, and returns since how long that is so.
func (t *Table) StuckFor(id dfs.SessionID, at time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.recordLocked(id)
	if s.stuck.IsZero() || at.Before(s.stuck) {
		s.stuck = at
	}
	return time.Since(s.stuck)
}

// Drop revokes all leases of a session that has ended, and forgets it.
func (t *Table) Drop(id dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		s.stuck = time.Time{}
		if s.withheld = nil; s.unknown {
			s.unknown = false
			t.unknown.Add(-1)
		}
		t.noteLapseLocked(s)
		t.passLeasesLocked(s)
		t.revokeLocked(s, sessionGone)
		t.tidySessionLocked(s)
	}
}

// Abandon revokes the leases of a session that cannot be ended, but for those of Withhold. It reports false if the session
// was abandoned before.
func (t *Table) Abandon(id dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.recordLocked(id)
	if s.seen = time.Now(); s.state == sessionAbandoned {
		return false
	}
	if s.journaled != nil {
		t.passLeasesLocked(s)
	}
	s.bequest = nil
	t.revokeLocked(s, sessionAbandoned)
	return true
}

// revokeLocked revokes all leases of a session that is over for its client.
//
// +checklocks:t.mu
func (t *Table) revokeLocked(s *session, state sessionState) {
	for ino, h := range s.leases {
		if s.withholds(ino, s.withheld[ino]) {
			t.inodes[ino].changed.Wake()
		} else {
			t.removeLocked(ino, h)
			t.withholdAgainLocked(ino, s.forebear)
		}
	}
	for account := range s.grants {
		t.grants.release(s, account, true)
	}
	t.setStateLocked(s, state)
	s.wake.Wake()
	t.returned.Wake()
}

// MetAll reports whether this leader has had a heartbeat of each session that may be alive. Only then are the Tops complete.
func (t *Table) MetAll() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.sessions {
		if !s.met && s.state != sessionGone && s.stuck.IsZero() {
			return false
		}
	}
	return true
}
