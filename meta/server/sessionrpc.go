package server

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/meta"
	"dfs/meta/clients/lease"
	"dfs/meta/data/repair"
	"dfs/meta/raft/group"
	"dfs/meta/tree/subvolume"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// OpenSession registers a client.
func (s *Server) OpenSession(ctx context.Context, req *metapb.OpenSessionRequest) (*metapb.OpenSessionReply, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	if err := s.refuseUnvouched(); err != nil {
		return nil, err
	}
	if l.sessionCount() >= sessionsMax {
		return nil, status.Errorf(codes.ResourceExhausted, "there are %d sessions already", sessionsMax)
	}
	host := rpc.Host(ctx)
	if l.sessionsOf(host) >= hostSessionsMax {
		return nil, status.Errorf(codes.ResourceExhausted, "this machine has %d sessions already", hostSessionsMax)
	}
	if err := s.knowsSubvolumes(ctx, req.Understands); err != nil {
		return nil, err
	}
	if l.rules()&dfs.RuleQuotas != 0 && req.Understands&uint32(metapb.Feature_FEATURE_QUOTAS) == 0 {
		return nil, status.Error(codes.FailedPrecondition, "this cluster has quotas, which this version of the client would exceed: update dfs-mount")
	}
	if l.rules()&meta.RuleSubvolumeHistory != 0 && req.Understands&uint32(metapb.Feature_FEATURE_QUOTAS) == 0 {
		return nil, status.Error(codes.FailedPrecondition, "this cluster has folders with a history of their own, which this version of the client does not know: update dfs-mount")
	}
	if req.Understands&uint32(metapb.Feature_FEATURE_CLASSES) == 0 && repair.UsesClasses(s.mapNow()) {
		return nil, status.Error(codes.FailedPrecondition, "this cluster has policies with classes of disks, which this version of the client does not know: update dfs-mount")
	}
	rights, done, err := rightsToOpen(ctx, l, req)
	if err != nil {
		return nil, err
	}
	defer done()
	subvolume, restrict := rights.Subvolume, dfs.Restrictions(req.Restrict)|rights.Restrict // a mount can only do without more
	// Messages hold valid UTF-8 only, so a character must not be cut in two.
	cut := func(t string) string { return strings.ToValidUTF8(t[:min(len(t), dfs.NameMax)], "") }
	r, err := s.propose(ctx, &meta.OpenSession{Nonce: req.Nonce, Host: cut(cmp.Or(rpc.Identity(ctx).Node, req.Host)), Mountpoint: cut(req.Mountpoint), Version: cut(req.Version),
		Restrict: restrict, Subvolume: subvolume})
	if err != nil {
		return nil, s.failure(err)
	}
	if r.Errno != dfs.OK && rights.Key != 0 {
		return nil, status.Errorf(codes.FailedPrecondition, "the folder or the snapshot of this volume was removed (%v): see 'dfs volumes list'", r.Errno)
	}
	if r.Errno != dfs.OK && subvolume != 0 {
		return nil, openSubvolume(r.Errno)
	}
	if r.Errno != dfs.OK {
		return nil, status.Errorf(codes.InvalidArgument, "open a session: %v", r.Errno)
	}
	l.addSession(r.Session, restrict)
	if rights.Key != 0 {
		if err := bindSession(l, r.Session, rights); err != nil {
			return nil, err
		}
		l.leases.NoteTop(r.Session, subvolume)
	}
	l.leases.NoteFeatures(r.Session, req.Understands)
	if err := l.noteCaller(ctx, r.Session); err != nil {
		return nil, err
	}
	return &metapb.OpenSessionReply{
		Session: uint64(r.Session), TtlNanos: int64(s.cfg.SessionTTL), Inodes: rangeToProto(r.Inodes), Chunks: rangeToProto(r.Chunks), Area: uint64(subvolume),
		Restrict: uint32(restrict),
	}, nil
}

// Heartbeat renews a session.
func (s *Server) Heartbeat(ctx context.Context, req *metapb.HeartbeatRequest) (*metapb.HeartbeatReply, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	id := dfs.SessionID(req.Session)
	out := &metapb.HeartbeatReply{LeaderTerm: l.term, Full: s.space.full.Load(), KeepsNamed: true, LeasesMax: uint32(l.leases.SessionMost()), Understands: lease.Features}
	out.Tight, out.Exhausted = l.history.SpaceIsTight(), s.space.last.Load() > 0
	out.TakesClosed = s.node.Level() >= format.Feed
	out.Starts, out.LastChange = s.hearing.Load().Progress()
	// Only the leader can tell whether a session still exists, so this read is linearizable.
	var session meta.Session
	err := s.read(ctx, func(v meta.View) error {
		state, exists, err := v.Session(id)
		if err != nil {
			return err
		}
		out.Expired, session = !exists, state
		epoch, err := v.Epoch()
		out.MapEpoch = uint64(epoch)
		return err
	})
	if err != nil {
		return nil, err
	}
	if out.Expired {
		l.removeSession(id)
		return out, nil
	}
	if l.leases.IsAbandoned(id) || rpc.Identity(ctx).Area == rpc.NoArea {
		out.Expired = true
		return out, nil
	}
	out.Time, out.Rules = rpc.TimeToProto(s.now()), uint32(l.rules())
	if err := group.Bound("leases to keep", max(len(req.Keep), len(req.Striped))+len(req.Named), lease.PerSessionMax); err != nil {
		return nil, err
	}
	if req.AttachedTerm == l.term && l.leases.TooLate(id, req.Keep, req.LeaseTerm) {
		l.s.logger.Warn("session ended: it came too late with bytes written under leases of the last leader", "session", id)
		if err := l.closeSession(ctx, id); err != nil {
			return nil, s.failure(err)
		}
		out.Expired = true
		return out, nil
	}
	defer l.forgetIfEnded(id)
	l.leases.Heard(id)
	l.leases.NoteFeatures(id, req.Understands)
	l.leases.NoteTop(id, cmp.Or(dfs.Ino(req.Top), rpc.Identity(ctx).Area))
	l.register(id, session.Restrict, false)
	complete, err := l.reported(id, req) // first, because leases keep the files that were opened under them
	if err == nil {
		err = l.leases.EnterPhase(id, session.Phase, meta.Phase(req.Phase))
	}
	if err != nil {
		return nil, err
	}
	if out.WantOpen, out.MayRest = !complete, l.leases.MayRest(); meta.Phase(req.Phase).Rests() {
		out.Security = s.mapNow().Security().String()
	}
	if req.AttachedTerm == l.term {
		l.leases.KeepRanges(id, req.Striped)
		valid, kept := l.leases.Attach(id, req.Keep, req.Named)
		if out.LeaseNanos, out.Leases = int64(valid), kept; valid == 0 {
			out.LeaseNanos = -1
		}
	}
	if err := l.noteCaller(ctx, id); err != nil {
		return nil, err
	}
	if out.Shares, err = sharesOf(ctx, l, session, req.Rates); err != nil {
		return nil, err
	}
	l.noteWork(id, req.Work)
	out.RowsWanted, out.OperationsWanted = l.watchers.wanted(id, l.sessionCount)
	return out, nil
}

// forgetIfEnded follows a heartbeat, which the end of its session may have overtaken. Flushes would wait for what it has brought back.
func (l *leadership) forgetIfEnded(id dfs.SessionID) {
	exists := true
	err := l.s.node.LocalRead(func(v meta.View) (err error) {
		_, exists, err = v.Session(id)
		return err
	})
	if err == nil && !exists {
		l.removeSession(id)
	}
}

// CloseSession ends a session for its client.
func (s *Server) CloseSession(ctx context.Context, req *metapb.CloseSessionRequest) (*metapb.CloseSessionReply, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	id, heir := dfs.SessionID(req.Session), dfs.SessionID(req.Heir)
	if caller := rpc.Identity(ctx); heir != 0 && caller.Role.IsClient() {
		if err := s.owns(caller, heir); err != nil {
			return nil, err
		}
	}
	if len(req.Locks) > 0 {
		if !l.leases.Knows(id) || !l.leases.Knows(heir) {
			return &metapb.CloseSessionReply{}, nil
		}
		l.leases.Sustain(id)
		return l.locks.Move(req)
	}
	if err := group.Bound("files", len(req.Files), lease.PerSessionMax); err != nil {
		return nil, err
	}
	if heir != 0 && l.leases.Knows(id) {
		if ok, err := l.inherit(id, heir, req.Reclaim); err != nil || !ok {
			return &metapb.CloseSessionReply{NoHeir: true}, err
		}
		l.leases.Bequeath(id, req.Files, req.Reclaim.GetKeep())
	}
	end := l.closeSession
	if req.Clean && (heir == 0 || l.leases.Knows(id)) { // the client of an abandoned session may have dropped its bytes
		end = l.dropSession
	}
	if err := end(ctx, id); errors.As(err, &unreadError{}) {
		return nil, status.Error(codes.Aborted, err.Error()) // the caller tries again until the session is abandoned
	} else if err != nil {
		return nil, s.failure(err)
	}
	held := l.leases.HeldOf(heir, req.Files) // also for a repeated request
	held = slices.DeleteFunc(held, func(g *metapb.Lease) bool {
		return subvolume.Confine(s.group, rpc.Identity(ctx).Area, []dfs.Ino{dfs.Ino(g.Ino)}) != nil
	})
	return &metapb.CloseSessionReply{Leases: held}, l.fill(held)
}

// inherit gives the session of the process that took a mount over leases on the folders of the session before. The
// kernel may have cached names there.
func (l *leadership) inherit(from, heir dfs.SessionID, r *metapb.Reclaim) (ok bool, err error) {
	if err := group.Bound("leases to reclaim", len(r.GetKeep())+len(r.GetStriped())+len(r.GetNamed()), lease.PerSessionMax); err != nil {
		return false, err
	}
	held, ok := l.leases.LeasedBy(from)
	if !ok {
		return l.leases.Reclaim(from, heir, r), nil
	}
	var folders []dfs.Ino
	err = l.s.node.LocalRead(func(v meta.View) error {
		folders = folders[:0]
		for _, ino := range held {
			attr, err := v.GetAttr(ino)
			if _, failure := verdict(err); failure != nil {
				return failure
			}
			if err == nil && attr.IsDir() {
				folders = append(folders, ino)
			}
		}
		return nil
	})
	if err != nil {
		return false, l.s.failure(err)
	}
	return l.leases.Inherit(from, heir, folders), nil
}
