package certs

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

// SetSecurity decides whether programs without a certificate are let in. When they are not, an authority that was replaced
// ends too.
func (s *Service) SetSecurity(ctx context.Context, req *authpb.SetSecurityRequest) (*authpb.SetSecurityReply, error) {
	l := s.cfg.Leader()
	if l == nil {
		return nil, s.group.NotReady()
	}
	if _, err := s.needAuthority(); err != nil {
		return nil, err
	}
	if err := s.genuine(ctx); err != nil {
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
		sessions, err := l.cfg.Sessions(ctx)
		if err != nil {
			return nil, err
		}
		for _, x := range sessions {
			if x.Certificate == 0 {
				out.Clear = append(out.Clear, x)
			}
		}
		daemons, err := s.withoutCertificate(ctx, now.Newest())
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
	if err := s.group.Carry(ctx, &meta.SetConfig{Name: dfs.SecuritySetting, Value: now.String()}); err != nil {
		return nil, s.group.Failure(err)
	}
	word, _, _ := strings.Cut(now.String(), " ")
	s.Note(ctx, "security is %s", word)
	return out, nil
}

// withoutCertificate lists the masters and chunk servers that have none of an authority, such as those of an older version.
func (s *Service) withoutCertificate(ctx context.Context, authority string) (names []string, err error) {
	err = s.group.Read(ctx, func(v meta.View) error {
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
			// After a restore the signer may be unknown. A server that is up has one that counts.
			works := c.Id != 0 && c.Authority == "" && len(m.Security().Authorities) == 1 && m.Server(id) != nil && m.Server(id).State != dfs.ServerDown
			if c.Authority != authority && !works {
				names = append(names, name)
			}
		}
		slices.Sort(names)
		return nil
	})
	return names, err
}

// trustsStrangers reports whether a program gets keys without a certificate or a token.
func (s *Service) trustsStrangers() bool { return s.Open() && !s.group.Map().Security().Tokens }
