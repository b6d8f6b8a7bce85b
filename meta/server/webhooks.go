package server

import (
	"context"

	"dfs/meta"
	"dfs/meta/s3/webhooks"
)

// leadWebhooks makes a term's part of S3 notifications.
func leadWebhooks(l *leadership) *webhooks.Leader {
	return webhooks.Lead(l.duties, webhooks.Config{Certs: l.certs, Present: func(v meta.View) (string, error) {
		h, err := l.feedHistory(v)
		return l.s.node.Events().End(h).String(), err
	}})
}

func webhooksService(s *Server) *webhooks.Service {
	return &webhooks.Service{Leader: func(ctx context.Context) (*webhooks.Leader, error) {
		l, err := s.serving(ctx)
		if err == nil {
			err = s.refuseUnvouched()
		}
		if err != nil {
			return nil, err
		}
		return l.webhooks, nil
	}}
}
