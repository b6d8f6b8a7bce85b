package server

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/meta"
	"dfs/meta/certs"
	"dfs/proto/authpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// A session belongs to the first certificate that uses it. The replicated state says which one that is,
// so that no other mount can claim the session from a new leader.

// noteCaller notes which machine and which certificate a session belongs to.
func (l *leadership) noteCaller(ctx context.Context, id dfs.SessionID) error {
	host, caller := rpc.Host(ctx), rpc.Identity(ctx)
	_, authority := rpc.Signer(ctx)
	l.mu.Lock()
	f := l.open[id]
	if f != nil {
		l.hosts.move(f.host, host)
		f.host, f.caller, f.authority = host, caller, authority
	}
	first := f != nil && f.owner == 0 && caller.Role != auth.Stranger
	value := binary.BigEndian.AppendUint64(nil, caller.ID)
	if first && f.admission != 0 {
		value = binary.BigEndian.AppendUint64(value, f.admission)
	}
	l.mu.Unlock()
	if !first || l.s.node.Level() < meta.LevelOf(&meta.PutEntries{}) { // a later heartbeat finds the level raised
		return nil
	}
	var owner meta.Entry
	err := l.certs.ChangeEntries(ctx, func(v meta.View) (_ []meta.Entry, err error) {
		if owner, err = v.Entry(meta.OwnerTable, uint64(id)); err != nil || owner.Revision != 0 {
			return nil, err
		}
		owner.Revision, owner.Value = 1, value
		return []meta.Entry{owner}, nil
	})
	if err == nil {
		l.setOwners(owner)
	}
	return err
}

// setOwners takes over entries of meta.OwnerTable.
func (l *leadership) setOwners(owners ...meta.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range owners {
		if f := l.open[dfs.SessionID(e.Key)]; f != nil && len(e.Value) >= 8 {
			if f.owner = binary.BigEndian.Uint64(e.Value); len(e.Value) == 16 {
				f.admission = binary.BigEndian.Uint64(e.Value[8:])
			}
		}
	}
}

// ownersOf reads the owners of sessions.
func ownersOf(v meta.View, sessions []meta.Session) (owners []meta.Entry, err error) {
	owners = make([]meta.Entry, len(sessions))
	for i, s := range sessions {
		if owners[i], err = v.Entry(meta.OwnerTable, uint64(s.ID)); err != nil {
			return nil, err
		}
	}
	return owners, nil
}

// dropOwners removes the entries of sessions that have ended.
func (l *leadership) dropOwners() error {
	var ended []meta.Entry
	err := l.Group().ReadLong(l.ctx, func(v meta.View) error {
		owners, err := v.Entries(meta.OwnerTable, 0, certs.EntriesAll)
		for _, e := range owners {
			if !l.leases.IsGone(dfs.SessionID(e.Key)) {
				continue
			}
			if _, exists, err := v.Session(dfs.SessionID(e.Key)); err != nil {
				return err
			} else if !exists {
				ended = append(ended, meta.Entry{Table: e.Table, Key: e.Key, Revision: e.Revision + 1})
			}
		}
		return err
	})
	for part := range slices.Chunk(ended, ownersBatch) {
		if err == nil {
			err = l.s.carry(l.ctx, &meta.PutEntries{Entries: part})
		}
	}
	return err
}

const ownersBatch = 128 // entries in one command

// certificate returns the id of the certificate that the session belongs to; 0: none.
func (f *openFiles) certificate() uint64 { return cmp.Or(f.owner, f.caller.ID) }

// owns refuses a session that another program has opened. A mount with restricted rights needs a session
// for every request, because the leader knows the restrictions by it.
func (s *Server) owns(caller auth.Identity, id dfs.SessionID) error {
	l := s.leading.Load()
	if l == nil {
		if id != 0 || caller.Limited() {
			return s.notReady() // this master may lead when the request reaches its handler
		}
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch f := l.open[id]; {
	case f == nil && caller.Limited() && id != 0:
		return rpc.Unavailable("session %v has ended", id)
	case f == nil && caller.Limited():
		return status.Error(codes.PermissionDenied, "the certificate of this mount is restricted: open a session first")
	case f == nil, f.certificate() == caller.ID:
	case f.certificate() != 0, caller.Limited():
		return status.Errorf(codes.PermissionDenied, "session %v belongs to another certificate", id)
	}
	return nil
}

// reportsEnd reports whether the reply to a request says that the session has ended, so that the client opens another one.
func (s *Server) reportsEnd(req any, id dfs.SessionID) (ended bool) {
	switch req.(type) {
	case *metapb.HeartbeatRequest, *metapb.MutateRequest, *metapb.ChangeObjectsRequest, *metapb.CloseSessionRequest:
		err := s.node.LocalRead(func(v meta.View) (err error) { ended, err = v.Ended(id); return err })
		return err == nil && ended
	}
	return false
}

// connected lists the sessions, each with the certificate of its last heartbeat, if the newest authority has signed that.
func (l *leadership) connected(ctx context.Context) (list []*authpb.Session, err error) {
	var sessions []meta.Session
	if err := l.Group().ReadLong(ctx, func(v meta.View) (err error) { sessions, err = v.Sessions(); return err }); err != nil {
		return nil, err
	}
	newest := l.s.mapNow().Security().Newest()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, x := range sessions {
		out := &authpb.Session{Id: uint64(x.ID), Host: x.Host, Mountpoint: x.Mountpoint}
		if f := l.open[x.ID]; f != nil && f.authority == newest {
			out.Certificate = f.caller.ID
		}
		list = append(list, out)
	}
	return list, nil
}

// endSessionsOf ends the sessions of a certificate. Those that cannot be ended now end when they are silent for long
// enough, because their requests are refused.
func (l *leadership) endSessionsOf(ctx context.Context, certificate uint64) (ended uint32) {
	l.mu.Lock()
	var ids []dfs.SessionID
	for id, f := range l.open {
		if f.certificate() == certificate {
			ids = append(ids, id)
		}
	}
	l.mu.Unlock()
	for _, id := range ids {
		if err := l.closeSession(ctx, id); err != nil {
			l.log("cannot end a session of a revoked certificate yet", err)
			continue
		}
		ended++
	}
	return ended
}
