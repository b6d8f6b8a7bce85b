package server

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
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
	l.rates.Forget(id)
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
		return l.abandon(id, err)
	}
	l.history.NoteChange()
	return l.dropSession(ctx, id)
}

// abandon lets other sessions go on, except with the files that a session has synced last. It tries their replay again and again.
func (l *leadership) abandon(id dfs.SessionID, why error) error {
	if !l.leases.IsAbandoned(id) {
		if l.s.node.Level() >= meta.LevelOf(&meta.VoidLeases{}) && !l.revokeBefore(l.term+1, []dfs.SessionID{id}) {
			return l.s.notReady()
		}
		var unread unreadError
		errors.As(why, &unread)
		if err := l.leases.Withhold(id, unread.layouts); err != nil {
			return err
		}
	}
	if l.closeAll(id); !l.leases.Abandon(id) {
		return nil
	}
	l.s.logger.Error("session abandoned: calls on the files that it has synced last wait or fail until its chunk servers are back", "session", id, "err", why)
	l.locks.Drop(id)
	l.Go(func() {
		for wait.For(l.ctx, replayPause) && l.leases.IsAbandoned(id) {
			l.log("cannot end a session", l.closeSession(l.ctx, id))
		}
	})
	return nil
}

// lateReturn names a mount that others wait for, as one that writes back over a slow link.
func (d *diagnosis) lateReturn(l *leadership) {
	const patience = 10 * time.Second
	id, waited := l.leases.LateReturn()
	if waited < patience {
		return
	}
	var session meta.Session
	_ = l.s.node.LocalRead(func(v meta.View) (err error) { // without the names the reason still holds
		session, _, err = v.Session(id)
		return err
	})
	d.say("WAITING_FOR_CLIENTS", warning, "check the network and the load of that machine",
		"the mount %s:%s takes over %v to write back a file that another client waits for", session.Host, session.Mountpoint, patience)
}

// stuckSessions names a mount whose last fsyncs cannot be read, and the servers that have them. It reports whether there is one.
func (d *diagnosis) stuckSessions(l *leadership) bool {
	ids, m := l.leases.Stuck(), d.s.mapNow()
	if len(ids) == 0 || m == nil {
		return false
	}
	var session meta.Session
	var chunks []meta.Chunk
	_ = l.s.node.LocalRead(func(v meta.View) (err error) { // without the names the reason still holds
		if session, _, err = v.Session(ids[0]); err == nil {
			chunks, err = v.Unsealed(ids[0])
		}
		return err
	})
	names, failing := map[string]bool{}, map[string]bool{}
	for _, c := range chunks {
		for i, id := range m.Home[c.ID.PG(m.Buckets)] {
			if server := m.Server(id); server != nil && c.Present&(1<<i) != 0 {
				names[server.Name] = true
			}
		}
	}
	for _, x := range d.Servers {
		if names[x.Name] && (!x.Alive || x.DiskHung || x.DiskUnreadable) {
			failing[x.Name] = true
		}
	}
	if len(failing) > 0 {
		names = failing
	}
	d.say("CHUNKS_UNREADABLE", critical, "start or restart these chunk servers with all their disks; only if a disk is lost for good, start its server without that folder, or run 'dfs servers remove NAME --force': that gives those fsyncs up",
		"the last fsyncs of the ended mount %s:%s (1 of %d such mounts) cannot be read from %s: calls on its files wait or fail",
		session.Host, session.Mountpoint, len(ids), strings.Join(slices.Sorted(maps.Keys(names)), ", "))
	return true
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
		l.leases.SetMost(l.s.leasesMost(l.leases.Count()))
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
	for delay := range wait.Backoff(endPause, endPauseMax) {
		err := l.closeSession(l.ctx, id)
		if err == nil || l.ctx.Err() != nil {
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
