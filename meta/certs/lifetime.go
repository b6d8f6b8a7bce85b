package certs

import (
	"context"

	"dfs/auth"
	"dfs/proto/authpb"
	"dfs/rpc"
)

// endExpired revokes the certificates whose lifetime is over. The leader decides by the cluster's time, so a machine with
// a wrong clock locks nobody out, and servers of older versions refuse such a certificate too.
func (l *Leader) endExpired(ctx context.Context) error {
	s := l.s
	if !s.keepsLog() || l.noLifetimes.Swap(true) {
		return nil
	}
	mortal, err := l.certificates(ctx, func(c *authpb.Certificate) bool { return c.Ends != 0 && !s.hasEnded(c) })
	if err != nil || len(mortal) > 0 {
		l.noLifetimes.Store(false)
	}
	for _, c := range mortal {
		if err == nil && s.group.Guard().Passed(c.Ends) {
			if _, err = l.end(ctx, c.Id, false); err == nil {
				s.Note(ctx, "revoked %s at the end of its lifetime", c.Name)
			}
		}
	}
	return err
}

// CheckLifetime holds off a caller that endExpired should have revoked by now. After a restore, the leader learns of a
// certificate only at its first use, which may be long after its end.
func (s *Service) CheckLifetime(caller auth.Identity) error {
	if caller.Ends != 0 && s.cfg.Leader() != nil && s.group.Guard().Passed(caller.Ends+int64(refusalsEvery.Seconds())) {
		return rpc.Unavailable("the lifetime of this certificate is over")
	}
	return nil
}
