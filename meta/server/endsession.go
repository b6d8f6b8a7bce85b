package server

import (
	"context"
	"slices"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
)

// addSession takes in a session that a client has opened in this term, with no file open.
func (l *leadership) addSession(id dfs.SessionID, restrict dfs.Restrictions) {
	l.leases.Heard(id)
	l.register(id, restrict, true)
}

// removeSession forgets a session that has ended.
func (l *leadership) removeSession(id dfs.SessionID) {
	l.forget(id)
	l.leases.Drop(id)
	l.locks.Drop(id)
}

// closeSession ends a session in the replicated state and on this leader. First it commits from intents what the
// session has synced and not sent. While the intents cannot be read it fails, for replayMax at most. Then it abandons
// the session, which stays in the replicated state until a later attempt succeeds.
func (l *leadership) closeSession(ctx context.Context, id dfs.SessionID) error {
	defer l.leases.Ending(id)()
	done, err := l.leases.Fence(ctx, id)
	if err != nil {
		return err
	}
	defer done()
	if err := l.replay(ctx, id); err != nil {
		if l.leases.StuckFor(id, time.Now()) < replayMax || ctx.Err() != nil {
			return err
		}
		l.s.logger.Error("session abandoned: its last fsyncs could not be read from the chunk servers and may be lost", "session", id, "err", err)
		if l.s.node.Level() >= meta.LevelOf(&meta.VoidLeases{}) && !l.revokeBefore(l.term+1, []dfs.SessionID{id}) {
			return l.s.notReady()
		}
		l.closeAll(id)
		l.leases.Abandon(id)
		l.locks.Drop(id)
		return nil
	}
	l.history.NoteChange()
	return l.dropSession(ctx, id)
}

// dropSession is closeSession for a session that has sent everything.
func (l *leadership) dropSession(ctx context.Context, id dfs.SessionID) error {
	defer l.leases.Ending(id)()
	if _, err := l.s.propose(ctx, &meta.CloseSession{Session: id}); err != nil {
		return err
	}
	l.removeSession(id)
	return nil
}

// adopt takes in sessions of the replicated state that this leader does not know: their
// clients went away before they got an answer, and nothing else would end them.
func (l *leadership) adopt() error {
	var ids []dfs.SessionID
	err := l.Group().ReadLong(l.ctx, func(v meta.View) (err error) {
		ids, err = v.SessionIDs()
		return err
	})
	for _, id := range ids {
		if !l.leases.IsGone(id) {
			continue
		}
		var s meta.Session
		exists := false // it may have ended since
		if err := l.Read(func(v meta.View) (err error) { s, exists, err = v.Session(id); return err }); err != nil {
			return err
		}
		if exists {
			l.leases.Heard(id)
			l.register(id, s.Restrict, false)
		}
	}
	return err
}

// expireSessions ends sessions whose clients are gone, and recalls unused leases when there are many.
func (l *leadership) expireSessions() {
	ttl := l.s.cfg.SessionTTL
	looked := time.Now()
	for wait.For(l.ctx, min(ttl/10, time.Second)) {
		if time.Since(looked) > ttl {
			looked = time.Now()
			l.log("cannot list the sessions", l.adopt())
			l.log("cannot forget the certificates of ended sessions", l.dropOwners())
		}
		l.leases.Trim()
		for _, id := range l.leases.Expired(ttl) {
			done, ok := l.leases.Expire(id, ttl) // it may be back, since the one before took long to end
			if !ok {
				continue
			}
			l.s.logger.Warn("session expired", "session", id)
			err := l.closeSession(l.ctx, id)
			done()
			if err != nil {
				l.log("cannot end a session", err)
				break
			}
		}
	}
}

// endSession ends a session whose leases have expired, however long it takes. The caller has called ending, and
// done ends that.
func (l *leadership) endSession(id dfs.SessionID, done func(), why string) {
	defer done()
	l.s.logger.Warn("session ended: "+why, "session", id)
	for delay := endPause; l.ctx.Err() == nil; delay = min(2*delay, endPauseMax) {
		err := l.closeSession(l.ctx, id)
		if err == nil {
			return
		}
		l.log("cannot end a session", err)
		wait.For(l.ctx, delay)
	}
}

const (
	sessionsMax = 128 << 10
	// One machine cannot take all sessions.
	hostSessionsMax = 4 << 10
	endPause        = 200 * time.Millisecond // between attempts to end a session, at first
	endPauseMax     = 5 * time.Second
)

// revokeOld has the next leaders know that this one continues without some sessions. While an old master could not
// understand that, it ends the sessions.
func (l *leadership) revokeOld(sessions []dfs.SessionID) bool {
	if l.s.node.Level() < meta.LevelOf(&meta.VoidLeases{}) {
		for _, id := range sessions {
			l.endSession(id, l.leases.Ending(id), "it has not attached to the new leader")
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
