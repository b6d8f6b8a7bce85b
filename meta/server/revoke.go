package server

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/auth"
	"dfs/meta"
	"dfs/proto/authpb"
)

// Revoke ends a certificate or a token at once.
func (a authService) Revoke(ctx context.Context, req *authpb.RevokeRequest) (*authpb.RevokeReply, error) {
	s, l := a.s, a.s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	if err := a.genuine(ctx); err != nil {
		return nil, err
	}
	out := &authpb.RevokeReply{}
	var ended []uint64
	err := l.changeEntries(ctx, func(v meta.View) (changes []meta.Entry, err error) {
		out.Revoked, ended = nil, nil
		if req.Token != 0 {
			e, err := v.Entry(meta.TokenTable, uint64(req.Token))
			if err != nil || e.Revision == 0 {
				return nil, cmp.Or(err, status.Errorf(codes.NotFound, "no token has the number %d", req.Token))
			}
			out.Revoked = []string{fmt.Sprintf("token %d", req.Token)}
			return []meta.Entry{{Table: e.Table, Key: e.Key, Revision: e.Revision + 1}}, nil
		}
		list, err := v.Entries(meta.CertificateTable, 0, entriesAll)
		for _, e := range list {
			c := &authpb.Certificate{}
			if err := proto.Unmarshal(e.Value, c); err != nil {
				return nil, err
			}
			done := c.Revoked != 0 && s.mapNow().Revoked(c.Id) // else a leader has died in between
			if done || string(c.Name) != req.Name && fmt.Sprintf("%016x", c.Id) != req.Name {
				continue
			}
			if role := auth.Role(c.Role); (role == auth.Chunk || role == auth.Master) && !req.Force {
				return nil, status.Errorf(codes.FailedPrecondition, "%s is a %s that the cluster uses: remove it from the cluster first, or repeat with --force", c.Name, role)
			}
			c.Revoked = s.now().Sec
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
	for _, id := range ended {
		if err := s.carry(ctx, &meta.SetConfig{Name: dfs.RevokedSetting(id), Value: "1"}); err != nil {
			return nil, s.failure(err)
		}
		out.Sessions += l.endSessionsOf(ctx, id)
	}
	a.note(ctx, "revoked %v", out.Revoked)
	return out, nil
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

// Remember revokes certificates again whose revocation the backup did not have. Chunk servers can do so only for a while
// after a restore, and never for a daemon.
func (a authService) Remember(ctx context.Context, req *authpb.RememberRequest) (*authpb.RememberReply, error) {
	s, l := a.s, a.s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	if err := bound("revocations", len(req.Revoked), revokedMax); err != nil {
		return nil, err
	}
	if !s.keepsUnknown() {
		return &authpb.RememberReply{}, nil
	}
	for _, id := range req.Revoked {
		var c *authpb.Certificate
		if err := s.read(ctx, func(v meta.View) (err error) { c, err = certificate(v, id); return err }); err != nil {
			return nil, err
		}
		role := auth.Role(c.Role)
		if s.mapNow().Revoked(id) || role == auth.Master || role == auth.Chunk {
			continue
		}
		if err := s.carry(ctx, &meta.SetConfig{Name: dfs.RevokedSetting(id), Value: "1"}); err != nil {
			return nil, s.failure(err)
		}
		l.endSessionsOf(ctx, id)
		a.note(ctx, "revoked %016x again, which the restored backup did not know", id)
	}
	return &authpb.RememberReply{}, nil
}

// revokedMax bounds the revocations in one request.
const revokedMax = 4096
