package server

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/proto/authpb"
)

// secure makes the security of a new cluster known to all daemons and clients.
func (l *leadership) secure() error {
	s, authority := l.s, l.s.security.authority.Load()
	if !s.id.Founder || authority == nil || s.mapNow().Security().Newest() != "" {
		return nil
	}
	first := dfs.Security{Required: s.cfg.Security == SecurityRequired, Authorities: []string{authority.ID()}}
	if err := s.carry(l.ctx, &meta.SetConfig{Name: dfs.SecuritySetting, Value: first.String()}); err != nil {
		return err
	}
	return s.group.LookAtMap()
}

// SetSecurity decides whether programs without a certificate are let in. When they are not, an authority that was replaced
// ends too.
func (a authService) SetSecurity(ctx context.Context, req *authpb.SetSecurityRequest) (*authpb.SetSecurityReply, error) {
	s, l := a.s, a.s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	if _, err := s.needAuthority(); err != nil {
		return nil, err
	}
	if err := a.genuine(ctx); err != nil {
		return nil, err
	}
	l.enabling.Lock()
	defer l.enabling.Unlock()
	now, err := l.security(ctx)
	if err != nil {
		return nil, err
	}
	out := &authpb.SetSecurityReply{}
	now.Required = req.Required
	if req.Required {
		now.Authorities = now.Authorities[:1]
		sessions, err := l.connected(ctx)
		if err != nil {
			return nil, err
		}
		for _, x := range sessions {
			if x.Certificate == 0 {
				out.Clear = append(out.Clear, x)
			}
		}
		daemons, err := a.withoutCertificate(ctx, now.Newest())
		if err != nil {
			return nil, err
		}
		if len(daemons) > 0 {
			return nil, status.Errorf(codes.FailedPrecondition, "nothing has changed: %s would be cut off. 'dfs auth status' says when each has its certificate; start it with this version of dfs, or remove it from the cluster", strings.Join(daemons, ", "))
		}
		if len(out.Clear) > 0 && !req.Force {
			return out, nil // the caller sees them, and nothing has changed
		}
	}
	if err := s.carry(ctx, &meta.SetConfig{Name: dfs.SecuritySetting, Value: now.String()}); err != nil {
		return nil, s.failure(err)
	}
	word, _, _ := strings.Cut(now.String(), " ")
	a.note(ctx, "security is %s", word)
	return out, nil
}

// withoutCertificate lists the masters and chunk servers that have none of an authority, such as those of an older version.
func (a authService) withoutCertificate(ctx context.Context, authority string) (names []string, err error) {
	err = a.s.read(ctx, func(v meta.View) error {
		names = nil
		masters, err := v.Masters()
		if err != nil {
			return err
		}
		m, err := v.Map()
		if err != nil {
			return err
		}
		need := map[dfs.NodeID]string{}
		for _, x := range masters {
			need[x.ID] = x.Name
		}
		for _, x := range m.Servers {
			if x.State != dfs.ServerGone {
				need[x.ID] = x.Name
			}
		}
		for id, name := range need {
			c, err := certificate(v, uint64(id))
			if err != nil {
				return err
			}
			if c.Authority != authority {
				names = append(names, name)
			}
		}
		slices.Sort(names)
		return nil
	})
	return names, err
}
