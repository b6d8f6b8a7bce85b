package server

import (
	"context"
	"time"

	"dfs"
	"dfs/meta"
	"dfs/meta/s3/objects"
)

// leadObjects makes a term's part of S3.
func leadObjects(l *leadership) *objects.Leader {
	return objects.Lead(l.duties, objects.Config{
		Quotas: l.quotas, Certs: l.certs, Open: l.opened, Commit: commit, Cred: l.s.credOf, Stepping: l.stepper.busy, AwaitSteps: l.stepper.await, Age: l.conversions.Aging.Offer,
		Subscribe: l.webhooks.Subscribe,
		Mirrored:  func(ctx context.Context, path string) bool { return l.mirrors.Overlaps(ctx, path) },
		Exclude: func(ctx context.Context, commands []meta.Command) (func(), error) {
			_, done, err := l.exclude(ctx, 0, commands, nil) // also the gateway's own leases: its cache does not see these changes
			return done, err
		},
		Propose: func(session dfs.SessionID, commands []meta.Command, bytes int) ([]meta.Reply, error) {
			defer l.s.metrics.mutate(len(commands), time.Now())
			return (&mutation{l: l, session: session, size: bytes, commands: commands}).propose(commands)
		},
	})
}

func objectsService(s *Server) *objects.Service {
	return &objects.Service{Group: s.group, Leader: func() *objects.Leader {
		if l := s.leading.Load(); l != nil && s.refuseUnvouched() == nil {
			return l.objects
		}
		return nil
	}}
}
