package server

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/meta"
	"dfs/meta/tree/volumes"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// This file ties the sessions of nodes to their admissions.

// leadVolumes makes a term's part of volumes.
func leadVolumes(l *leadership) *volumes.Leader {
	return volumes.Lead(l.duties, volumes.Config{
		Subvolumes: l.subvolumes, Quotas: l.quotas, History: l.history, Trees: l.trees, Chunks: l.keeper, Space: l.s.capacity, EndSession: l.closeSession, Rates: l.rates,
		SessionsOf: func(admission uint64) (ids []dfs.SessionID) {
			l.mu.Lock()
			defer l.mu.Unlock()
			for id, f := range l.open {
				if f.admission == admission {
					ids = append(ids, id)
				}
			}
			return ids
		},
	})
}

func volumesService(s *Server) *volumes.Service {
	return &volumes.Service{Group: s.group, Certs: s.certs, Leader: func() *volumes.Leader {
		if l := s.leading.Load(); l != nil {
			return l.volumes
		}
		return nil
	}}
}

// rightsToOpen returns the rights of the session that a request opens. The caller calls done when it has bound the session.
func rightsToOpen(ctx context.Context, l *leadership, req *metapb.OpenSessionRequest) (r volumes.Rights, done func(), err error) {
	caller := rpc.Certified(ctx)
	switch {
	case caller.Role == auth.Node:
		if err := l.s.certs.CheckListed(ctx, caller); err != nil {
			return r, nil, err
		}
		return l.volumes.Enter(ctx, caller, req.Volume)
	case req.Volume != "":
		return r, nil, status.Errorf(codes.InvalidArgument, "only a node names a volume, and this certificate has the role %s", caller.Role)
	}
	return volumes.Rights{Subvolume: caller.Area, Restrict: caller.Restrict}, func() {}, nil
}

// bindSession ties a new session to its admission. It refuses a nonce that has found an earlier session with other rights.
func bindSession(l *leadership, id dfs.SessionID, r volumes.Rights) error {
	var s meta.Session
	if err := l.s.node.LocalRead(func(v meta.View) (err error) { s, _, err = v.Session(id); return err }); err != nil {
		return l.s.failure(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.open[id]
	if f == nil || s.Area != r.Subvolume || r.Restrict&^s.Restrict != 0 || f.admission != r.Key && (f.admission != 0 || f.certificate() != 0) {
		return rpc.ErrNotAdmitted
	}
	f.admission = r.Key
	return nil
}

// rightsOf returns what its admission gives to a session of a certificate, or with 0 of any.
func rightsOf(l *leadership, id dfs.SessionID, certificate uint64) (r volumes.Rights, ok bool) {
	l.mu.Lock()
	admission := uint64(0)
	if f := l.open[id]; f != nil && (certificate == 0 || f.certificate() == certificate) {
		admission = f.admission
	}
	l.mu.Unlock()
	return l.volumes.Rights(admission)
}

var _ rpc.Narrower = guard{}

func (g guard) AreaOf(node auth.Identity, req any) dfs.Ino {
	var session uint64
	switch r := req.(type) {
	case interface{ GetSession() uint64 }:
		session = r.GetSession()
	case *metapb.StatFSRequest:
		session = r.OfSession
	}
	if l := g.s.leading.Load(); l != nil {
		if r, ok := rightsOf(l, dfs.SessionID(session), node.ID); ok {
			return r.Subvolume
		}
	}
	return rpc.NoArea
}

// admittedSubvolumes returns the subvolumes of those sessions that have an admission, and the sessions that may write.
func admittedSubvolumes(l *leadership, sessions []dfs.SessionID) (subvolumes []dfs.Ino, writers []dfs.SessionID) {
	for _, id := range sessions {
		if r, ok := rightsOf(l, id, 0); ok {
			if subvolumes = append(subvolumes, r.Subvolume); r.Restrict&dfs.ReadOnly == 0 {
				writers = append(writers, id)
			}
		}
	}
	return subvolumes, writers
}

// subvolumeWith returns the one of some subvolumes that shows an inode, or rpc.NoArea.
func subvolumeWith(v meta.View, subvolumes []dfs.Ino, ino dfs.Ino) (dfs.Ino, error) {
	if len(subvolumes) == 1 {
		return subvolumes[0], nil
	}
	if a, _ := v.GetAttr(ino); slices.Contains(subvolumes, a.Area) { // the loop reports a broken store
		return a.Area, nil
	}
	for _, subvolume := range subvolumes {
		_, err := v.Within(subvolume).GetAttr(ino)
		if _, failure := verdict(err); err == nil || failure != nil {
			return subvolume, failure
		}
	}
	return rpc.NoArea, nil
}

// nameClaim adds the claim and the pods of a node's session.
func nameClaim(l *leadership, s *adminpb.Session) {
	if r, ok := rightsOf(l, dfs.SessionID(s.Id), 0); ok {
		s.Claim, s.Pods = r.Claim, r.Pods
	}
}
