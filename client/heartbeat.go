package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/internal/skew"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// releasedMany is how many closed files make the client send a heartbeat at once.
const releasedMany = 16 << 10

// beatNow sends the next heartbeat early.
func (k *link) beatNow() { k.beating.Wake() }

// beat is what a heartbeat has to do besides keeping the session alive.
type beat struct {
	term     uint64 // of the leader that the last heartbeat reached
	complete bool   // list all open files
	attach   bool   // get or renew leases of that leader
}

// beatLoop keeps the session alive, attaches to each new leader, and reports closed files.
func (fs *FS) beatLoop() {
	defer fs.link.rest.end(fs.ctx) // no call may wait for a heartbeat
	var b beat
	for !fs.link.isOfOtherHistory() {
		s := fs.link.current.Load()
		next := min(s.ttl/8, leaseBeat)
		reply, err := fs.beat(fs.ctx, s, b)
		if err == nil && IsRevoked(fs.link.revocation()) {
			fs.link.revoked.Store(nil)
		}
		switch {
		case fs.ctx.Err() != nil:
			return
		case errors.Is(err, errOtherHistory):
			fs.cfg.Logger.Error("all calls fail", "err", err)
		case IsRevoked(err):
			fs.giveUp(err)
			fs.link.rest.end(fs.ctx)
		case err != nil:
			fs.cfg.Logger.Warn("heartbeat failed", "err", err)
			next = beatPause
		case reply.Expired:
			b = beat{}
			fs.link.rest.end(fs.ctx)
			_, err := fs.link.renew(fs.ctx, s)
			switch {
			case err == nil:
				continue
			case fs.ctx.Err() != nil, errors.Is(err, rpc.ErrClosed):
				return
			case !errors.Is(err, ErrNotAdmitted):
				fs.cfg.Logger.Error("the session is over", "err", err)
				next = beatPause
			}
		case reply.WantOpen || !fs.leases.attachedTo(reply.LeaderTerm):
			// A new leader knows no open files and no leases until each session has attached.
			again := !b.complete || b.term != reply.LeaderTerm
			b = beat{term: reply.LeaderTerm, complete: true, attach: true}
			if !fs.leases.attachedTo(reply.LeaderTerm) && !fs.leaveLeader(reply.KeepsNamed) {
				return
			}
			if again {
				continue
			}
			next = beatPause
		default:
			b = beat{term: reply.LeaderTerm, attach: true}
			if m := fs.link.cluster.Load(); m == nil || reply.MapEpoch > uint64(m.Epoch) {
				fs.link.mapLate(reply.MapEpoch)
			}
			fs.link.rest.end(fs.ctx)
			if b.complete = restIfDue(fs, s, reply); b.complete {
				continue
			}
		}
		if !fs.link.beating.Wait(fs.ctx, next) {
			return
		}
	}
}

// leaveLeader ends the leases of the last leader, and sends the new one what was changed under
// them. It reports false if the client is closed. keepsNamed says that the new leader grants leases
// again on folders and files whose names or pages the kernel has.
func (fs *FS) leaveLeader(keepsNamed bool) bool {
	fs.leases.detach()
	fs.dropAllPages(keepsNamed && fs.leases.wasValid())
	fs.locks.sendAllLocks()
	if err := fs.changes.flush(fs.ctx); err != nil {
		return false
	}
	if folders, all := fs.kernel.namedFolders(); !keepsNamed || !all || len(folders) > namedMax {
		fs.kernel.expireAllNames()
	}
	return true
}

// leaseBeat is the time between heartbeats. A lease is valid for several of them.
const leaseBeat = time.Second

// heartbeat is one heartbeat on its way.
type heartbeat struct {
	beat
	session  *session
	request  *metapb.HeartbeatRequest
	attaches bool        // the client attaches to the leader; else it renews its leases
	at       requestTime // of the request
	sent     time.Time   // by the wall clock of this machine
	boot     int64       // the same by Config.Clock
}

// beat sends one heartbeat. When it fails, the next one lists the closed files again.
func (fs *FS) beat(ctx context.Context, s *session, b beat) (*metapb.HeartbeatReply, error) {
	h := &heartbeat{beat: b, session: s, request: &metapb.HeartbeatRequest{Session: uint64(s.id), LeaderTerm: b.term, OpenComplete: b.complete, Phase: s.phase.Load(), Understands: features, Top: fs.old.top.Load(), Work: fs.life.activity.Total()}}
	if err := fs.listOpen(ctx, h); err != nil {
		return nil, err
	}
	slices.Sort(h.request.Released)
	slices.Sort(h.request.Open)
	fs.listLeases(h)
	reply, err := fs.sendBeat(ctx, h)
	if err == nil {
		err = fs.checkProgress(reply)
	}
	if err == nil && !reply.Expired {
		fs.applyBeat(h, reply)
	}
	fs.endBeat(err != nil)
	return reply, err
}

// listOpen lists the files that were closed, and all open ones if the leader wants them. It waits
// while another heartbeat lists files, that of a session which is being replaced. endBeat must follow.
func (fs *FS) listOpen(ctx context.Context, h *heartbeat) error {
	fs.files.mu.Lock()
	defer fs.files.mu.Unlock()
	for fs.files.beatDone != nil {
		done := fs.files.beatDone
		fs.files.mu.Unlock()
		var err error
		select {
		case <-done:
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		fs.files.mu.Lock()
		if err != nil {
			return err
		}
	}
	fs.files.beatDone, fs.files.releasing, fs.files.released = make(chan struct{}), fs.files.released, map[dfs.Ino]bool{}
	for ino := range fs.files.releasing {
		switch in := fs.files.inodes[ino]; {
		case in != nil && in.opens > 0: // again, under a lease. Its return may have registered the file already
			delete(fs.files.releasing, ino)
			in.unreleased = true
		case in != nil && in.opening > 0:
			delete(fs.files.releasing, ino)
			fs.files.released[ino] = true
		default:
			h.request.Released = append(h.request.Released, uint64(ino))
		}
	}
	if h.complete {
		for ino, in := range fs.files.inodes {
			if in.opens > 0 {
				in.registered = true
				h.request.Open = append(h.request.Open, uint64(ino))
			}
		}
	}
	return nil
}

// endBeat lets the next heartbeat list files. After a failure, that one lists again what was closed and
// is not open now.
func (fs *FS) endBeat(failed bool) {
	fs.files.mu.Lock()
	defer fs.files.mu.Unlock()
	if failed {
		maps.Copy(fs.files.released, fs.files.releasing)
		for ino := range fs.files.released {
			if in := fs.files.inodes[ino]; in != nil && in.opens > 0 {
				delete(fs.files.released, ino)
			}
		}
	}
	close(fs.files.beatDone)
	fs.files.releasing, fs.files.beatDone = nil, nil
}

// listLeases lists the leases that the client keeps when it attaches to a leader.
func (fs *FS) listLeases(h *heartbeat) {
	h.attaches, h.at = h.attach && !fs.leases.attachedTo(h.term), fs.leases.requestTime()
	if !h.attach {
		return
	}
	h.request.AttachedTerm = h.term
	if !h.attaches {
		return
	}
	h.request.Keep, h.request.Striped = fs.leasesToKeep()
	h.request.LeaseTerm = fs.leases.lastTerm.Load()
	folders, _ := fs.kernel.namedFolders()
	for _, ino := range folders {
		h.request.Named = append(h.request.Named, uint64(ino))
	}
	fs.leases.mu.Lock()
	defer fs.leases.mu.Unlock()
	for ino := range fs.kernel.keptPages.spared {
		h.request.Named = append(h.request.Named, uint64(ino))
	}
}

// sendBeat sends a heartbeat until it is answered.
func (fs *FS) sendBeat(ctx context.Context, h *heartbeat) (reply *metapb.HeartbeatReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, max(h.session.ttl, 10*time.Second))
	defer cancel()
	err = fs.link.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		h.sent, h.boot = fs.cfg.Now(), fs.cfg.Clock()
		reply, err = metapb.NewMetaClient(conn).Heartbeat(ctx, h.request)
		return err
	})
	return reply, err
}

// applyBeat takes over the reply to a heartbeat. Leases are valid from before it was sent.
func (fs *FS) applyBeat(h *heartbeat, reply *metapb.HeartbeatReply) {
	l := fs.leases
	fs.link.beatAt.Store(h.boot)
	fs.link.full.Store(reply.Full)
	fs.link.ruleBits.Or(reply.Rules)
	fs.kernel.keepsNamed.Store(reply.KeepsNamed)
	if fs.life.activity.Want(int(reply.RowsWanted), int(reply.OperationsWanted)) {
		fs.watched.Wake()
	}
	l.learn(reply)
	fs.link.setSkew(h.sent, h.boot, reply.Time)
	if !h.attach || reply.LeaderTerm != h.term || reply.LeaseNanos <= 0 {
		return
	}
	until := h.boot + reply.LeaseNanos
	if !h.attaches {
		l.renew(h.term, until)
		return
	}
	l.attach(h.term, until, h.at, reply.Leases, fs.forgetAll)
	checkSpared(fs, reply.Leases)
	if len(h.request.Named) > 0 {
		fs.life.wg.Go(func() { fs.kernel.expireUncovered(reply.Leases) })
	}
}

// setSkew notes how far the leader's clock is ahead.
func (k *link) setSkew(sent time.Time, boot int64, clock *metapb.Time) {
	if clock != nil {
		k.skew.Note(skew.Moment{Wall: sent, Boot: boot}, time.Duration(k.life.clock()-boot), time.Unix(clock.Sec, int64(clock.Nsec)))
	}
}

// leaderTime returns the leader's wall clock, as far as heartbeats report it.
func (k *link) leaderTime() time.Time {
	return k.skew.Leader(skew.Moment{Wall: k.life.now(), Boot: k.life.clock()})
}

// opening is called before the client asks the leader to open an inode: no heartbeat may say that
// it is closed, before or after.
func (fs *FS) opening(ctx context.Context, ino dfs.Ino) error {
	for {
		fs.files.mu.Lock()
		delete(fs.files.released, ino)
		done := fs.files.beatDone
		if !fs.files.releasing[ino] {
			done = nil
		}
		fs.files.mu.Unlock()
		if done == nil {
			return nil
		}
		select {
		case <-done:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
