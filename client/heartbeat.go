package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client/internal/kernel"
	"dfs/client/internal/lease"
	"dfs/client/internal/session"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// releasedMany is how many closed files make the client send a heartbeat at once.
const releasedMany = 16 << 10

// beat is what a heartbeat has to do besides keeping the session alive.
type beat struct {
	term     uint64 // of the leader that the last heartbeat reached
	complete bool   // list all open files
	attach   bool   // get or renew leases of that leader
}

// beatLoop keeps the session alive, attaches to each new leader, and reports closed files.
func (fs *FS) beatLoop() {
	defer fs.link.Rest.End(fs.ctx) // no call may wait for a heartbeat
	var b beat
	for !fs.link.IsOfOtherHistory() {
		s := fs.link.Current.Load()
		next := min(s.TTL/8, leaseBeat)
		reply, err := fs.beat(fs.ctx, s, b)
		if err == nil && IsRevoked(fs.link.Revocation()) {
			fs.link.Revoked.Store(nil)
		}
		switch {
		case fs.ctx.Err() != nil:
			return
		case errors.Is(err, session.ErrOtherHistory):
			fs.cfg.Logger.Error("all calls fail", "err", err)
		case IsRevoked(err):
			fs.giveUp(err)
			fs.link.Rest.End(fs.ctx)
		case err != nil:
			fs.cfg.Logger.Warn("heartbeat failed", "err", err)
			next = session.PauseAfter(err)
		case reply.Expired:
			b = beat{}
			fs.link.Rest.End(fs.ctx)
			_, err := fs.link.Renew(fs.ctx, s)
			switch {
			case err == nil:
				continue
			case fs.ctx.Err() != nil, errors.Is(err, rpc.ErrClosed):
				return
			case !errors.Is(err, ErrNotAdmitted):
				fs.cfg.Logger.Error("the session is over", "err", err)
				next = session.BeatPause
			}
		case reply.WantOpen || !fs.leases.AttachedTo(reply.LeaderTerm):
			// A new leader knows no open files and no leases until each session has attached.
			again := !b.complete || b.term != reply.LeaderTerm
			b = beat{term: reply.LeaderTerm, complete: true, attach: true}
			if !fs.leases.AttachedTo(reply.LeaderTerm) && !fs.leaveLeader(reply.KeepsNamed) {
				return
			}
			if again {
				continue
			}
			next = session.BeatPause
		default:
			b = beat{term: reply.LeaderTerm, attach: true}
			if m := fs.link.Cluster.Load(); m == nil || reply.MapEpoch > uint64(m.Epoch) {
				fs.link.MapLate(reply.MapEpoch)
			}
			fs.link.Rest.End(fs.ctx)
			if b.complete = restIfDue(fs, s, reply); b.complete {
				continue
			}
		}
		if !fs.link.Beating.Wait(fs.ctx, next) {
			return
		}
	}
}

// leaveLeader ends the leases of the last leader, and sends the new one what was changed under
// them. It reports false if the client is closed. KeepsNamed says that the new leader grants leases
// again on folders and files whose names or pages the kernel has.
func (fs *FS) leaveLeader(keepsNamed bool) bool {
	fs.leases.Detach()
	fs.dropAllPages(keepsNamed && fs.leases.WasValid())
	fs.locks.SendAllLocks()
	if err := fs.changes.Flush(fs.ctx); err != nil {
		return false
	}
	if folders, all := fs.kernel.NamedFolders(); !keepsNamed || !all || len(folders) > kernel.NamedMax {
		fs.kernel.ExpireAllNames()
	}
	return true
}

// leaseBeat is the time between heartbeats. A lease is valid for several of them.
const leaseBeat = time.Second

// heartbeat is one heartbeat on its way.
type heartbeat struct {
	beat
	session  *session.Session
	request  *metapb.HeartbeatRequest
	attaches bool              // the client attaches to the leader; else it renews its leases
	at       lease.RequestTime // of the request
	sent     time.Time         // by the wall clock of this machine
	boot     int64             // the same by Config.Clock
}

// beat sends one heartbeat. When it fails, the next one lists the closed files again.
func (fs *FS) beat(ctx context.Context, s *session.Session, b beat) (*metapb.HeartbeatReply, error) {
	h := &heartbeat{beat: b, session: s, request: &metapb.HeartbeatRequest{Session: uint64(s.ID), LeaderTerm: b.term, OpenComplete: b.complete, Phase: s.Phase.Load(), Understands: features, Top: fs.old.Top.Load(), Work: fs.life.Activity.Total()}}
	if err := fs.listOpen(ctx, h); err != nil {
		return nil, err
	}
	slices.Sort(h.request.Released)
	slices.Sort(h.request.Open)
	fs.listLeases(h)
	h.request.Rates = fs.life.Rates.Report()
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
	h.attaches, h.at = h.attach && !fs.leases.AttachedTo(h.term), fs.leases.RequestTime()
	if !h.attach {
		return
	}
	h.request.AttachedTerm = h.term
	if !h.attaches {
		return
	}
	h.request.Keep, h.request.Striped = fs.leasesToKeep()
	h.request.LeaseTerm = fs.leases.LastTerm.Load()
	folders, _ := fs.kernel.NamedFolders()
	for _, ino := range folders {
		h.request.Named = append(h.request.Named, uint64(ino))
	}
	fs.leases.With(func() {
		for ino := range fs.kernel.KeptPages.Spared {
			h.request.Named = append(h.request.Named, uint64(ino))
		}
	})
}

// sendBeat sends a heartbeat until it is answered.
func (fs *FS) sendBeat(ctx context.Context, h *heartbeat) (reply *metapb.HeartbeatReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, max(h.session.TTL, 10*time.Second))
	defer cancel()
	err = fs.link.Masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		h.sent, h.boot = fs.cfg.Now(), fs.cfg.Clock()
		reply, err = metapb.NewMetaClient(conn).Heartbeat(ctx, h.request)
		return err
	})
	return reply, err
}

// applyBeat takes over the reply to a heartbeat. Leases are valid from before it was sent.
func (fs *FS) applyBeat(h *heartbeat, reply *metapb.HeartbeatReply) {
	l := fs.leases
	fs.link.BeatAt.Store(h.boot)
	h.session.Heard.Store(reply.MapEpoch)
	fs.link.NoteSpace(reply)
	fs.files.closes.Unwanted.Store(!reply.TakesClosed)
	fs.life.Rates.Apply(reply.Shares)
	fs.link.RuleBits.Or(reply.Rules)
	fs.kernel.KeepsNamed.Store(reply.KeepsNamed)
	if fs.life.Activity.Want(int(reply.RowsWanted), int(reply.OperationsWanted)) {
		fs.watched.Wake()
	}
	l.Learn(reply)
	fs.link.SetSkew(h.sent, h.boot, reply.Time)
	if !h.attach || reply.LeaderTerm != h.term || reply.LeaseNanos <= 0 {
		return
	}
	until := h.boot + reply.LeaseNanos
	if !h.attaches {
		l.Renew(h.term, until)
		return
	}
	l.Attach(h.term, until, h.at, reply.Leases, fs.forgetAll)
	checkSpared(fs, reply.Leases)
	if len(h.request.Named) > 0 {
		fs.life.Tasks.Go(func() { fs.kernel.ExpireUncovered(reply.Leases) })
	}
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
