package certs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/auth"
	"dfs/meta"
	"dfs/meta/group"
	"dfs/proto/authpb"
	"dfs/rpc"
)

// Revoke ends a certificate or a token at once.
func (s *Service) Revoke(ctx context.Context, req *authpb.RevokeRequest) (*authpb.RevokeReply, error) {
	l := s.cfg.Leader()
	if l == nil {
		return nil, s.group.NotReady()
	}
	if err := s.genuine(ctx); err != nil {
		return nil, err
	}
	if err := (census{l}).take(ctx); err != nil {
		return nil, err
	}
	if req.Force {
		if err := (census{l}).enter(ctx, req.Name); err != nil {
			return nil, err
		}
	}
	out := &authpb.RevokeReply{}
	var ended []uint64
	err := l.ChangeEntries(ctx, func(v meta.View) (changes []meta.Entry, err error) {
		out.Revoked, ended = nil, nil
		if req.Token != 0 {
			e, err := v.Entry(meta.TokenTable, uint64(req.Token))
			if err != nil || e.Revision == 0 {
				return nil, cmp.Or(err, status.Errorf(codes.NotFound, "no token has the number %d", req.Token))
			}
			out.Revoked = []string{fmt.Sprintf("token %d", req.Token)}
			return []meta.Entry{{Table: e.Table, Key: e.Key, Revision: e.Revision + 1}}, nil
		}
		list, err := v.Entries(meta.CertificateTable, 0, EntriesAll)
		for _, e := range list {
			c := &authpb.Certificate{}
			if err := proto.Unmarshal(e.Value, c); err != nil {
				return nil, err
			}
			done := c.Revoked != 0 && s.group.Map().Revoked(c.Id) // else a leader has died in between
			if done || string(c.Name) != req.Name && fmt.Sprintf("%016x", c.Id) != req.Name {
				continue
			}
			role, err := memberRole(v, c.Id)
			if err != nil {
				return nil, err
			}
			if role != auth.Stranger && !req.Force {
				return nil, status.Errorf(codes.FailedPrecondition, "the cluster uses %s %s, which can never come back with its data after this: remove it from the cluster first, or repeat with --force", role, c.Name)
			}
			c.Revoked = s.group.Now().Sec
			next, err := entryOf(e, c)
			if err != nil {
				return nil, err
			}
			changes, ended = append(changes, next), append(ended, c.Id)
			out.Revoked = append(out.Revoked, string(c.Name))
		}
		if err == nil && len(changes) == 0 {
			err = status.Errorf(codes.NotFound, "no valid certificate is named %.100q: see 'dfs auth list'", req.Name)
		}
		return changes, err
	})
	if err != nil {
		return nil, err
	}
	// An admin that revokes its own certificate loses the connection now. The leader finishes all the same.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeTimeout)
	defer cancel()
	defer context.AfterFunc(l.term.Context(), cancel)()
	for _, id := range ended {
		if err := s.group.Carry(ctx, &meta.SetConfig{Name: dfs.RevokedSetting(id), Value: "1"}); err != nil {
			return nil, s.group.Failure(err)
		}
		out.Sessions += l.cfg.EndSessionsOf(ctx, id)
	}
	l.cfg.WakeServers() // a revoked chunk server counts as down
	s.Note(ctx, "revoked %v", out.Revoked)
	return out, nil
}

// memberRole returns the role of the daemon with an id. It returns auth.Stranger if the cluster uses no such daemon.
func memberRole(v meta.View, id uint64) (auth.Role, error) {
	masters, err := v.Masters()
	if err != nil {
		return auth.Stranger, err
	}
	if slices.ContainsFunc(masters, func(m meta.Master) bool { return m.ID == dfs.NodeID(id) }) {
		return auth.Master, nil
	}
	m, err := v.Map()
	if err != nil {
		return auth.Stranger, err
	}
	if x := m.Server(dfs.NodeID(id)); x != nil && x.State != dfs.ServerGone {
		return auth.Chunk, nil
	}
	return auth.Stranger, nil
}

// Remember revokes certificates again whose revocation the backup did not have. Chunk servers can do so only for a while
// after a restore. One of them must not end the cluster: so it takes a majority to revoke a chunk server, and none revokes a master.
func (s *Service) Remember(ctx context.Context, req *authpb.RememberRequest) (*authpb.RememberReply, error) {
	l := s.cfg.Leader()
	if l == nil {
		return nil, s.group.NotReady()
	}
	if err := group.Bound("revocations", len(req.Revoked), revokedMax); err != nil {
		return nil, err
	}
	if !s.cfg.KeepsUnknown() {
		return &authpb.RememberReply{}, nil
	}
	for _, id := range req.Revoked {
		var role auth.Role
		if err := s.group.Read(ctx, func(v meta.View) (err error) { role, err = memberRole(v, id); return err }); err != nil {
			return nil, err
		}
		m := s.group.Map()
		if m.Revoked(id) || role == auth.Master {
			continue
		}
		if role == auth.Chunk && !s.witnesses.add(m, dfs.NodeID(id), dfs.NodeID(rpc.Identity(ctx).ID)) {
			continue
		}
		if err := l.markRevoked(ctx, id); err != nil {
			return nil, err
		}
		if err := s.group.Carry(ctx, &meta.SetConfig{Name: dfs.RevokedSetting(id), Value: "1"}); err != nil {
			return nil, s.group.Failure(err)
		}
		l.cfg.EndSessionsOf(ctx, id)
		s.Note(ctx, "revoked %016x again, which the restored backup did not know", id)
	}
	return &authpb.RememberReply{}, nil
}

// markRevoked makes the list of certificates show one as revoked, if the list has it.
func (l *Leader) markRevoked(ctx context.Context, id uint64) error {
	return l.ChangeEntries(ctx, func(v meta.View) ([]meta.Entry, error) { return RevokedEntry(v, id, l.s.group.Now().Sec) })
}

// RevokedEntry returns the change of markRevoked.
func RevokedEntry(v meta.View, id uint64, now int64) ([]meta.Entry, error) {
	have, err := v.Entry(meta.CertificateTable, id)
	if err != nil || have.Revision == 0 {
		return nil, err
	}
	c := &authpb.Certificate{}
	if err := proto.Unmarshal(have.Value, c); err != nil {
		return nil, err
	}
	c.Revoked = now
	e, err := entryOf(have, c)
	return []meta.Entry{e}, err
}

// witnesses knows which chunk servers remember that another one is revoked. They repeat it to each leader.
type witnesses struct {
	mu   sync.Mutex
	said map[testimony]bool // +checklocks:mu
}

type testimony struct{ about, by dfs.NodeID }

// add notes what a server of the map says. It reports whether a majority of the servers has said so.
func (w *witnesses) add(m *dfs.ClusterMap, about, by dfs.NodeID) bool {
	if m.Server(by) == nil {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.said == nil {
		w.said = map[testimony]bool{}
	}
	w.said[testimony{about, by}] = true
	servers, agree := 0, 0
	for _, x := range m.Servers {
		if x.State != dfs.ServerGone {
			servers++
			if w.said[testimony{about, x.ID}] {
				agree++
			}
		}
	}
	return agree > servers/2
}

// revokeTimeout bounds the steps of a revocation that follow the change of the list.
const revokeTimeout = 30 * time.Second

// revokedMax bounds the revocations in one request.
const revokedMax = 4096
