package certs

import (
	"context"

	"dfs/auth"
)

// Sealer returns the authority that seals secrets for a caller; nil if the cluster has none.
func (l *Leader) Sealer(ctx context.Context) (*auth.Authority, error) {
	if err := l.s.genuine(ctx); err != nil || l.s.group.Map().Security().Newest() == "" {
		return nil, err
	}
	return l.s.needAuthority()
}

// WithSealer calls fn with that authority. No other one takes its place meanwhile.
func (l *Leader) WithSealer(ctx context.Context, fn func(*auth.Authority) error) error {
	l.enabling.Lock()
	defer l.enabling.Unlock()
	a, err := l.Sealer(ctx)
	if err != nil {
		return err
	}
	return fn(a)
}

// sealForBoth seals the secrets for the next authority too. They can then be opened, whether it takes over or not.
func (l *Leader) sealForBoth(ctx context.Context, next *auth.Authority) error {
	return l.cfg.Reseal(ctx, l.s.Signer(), next)
}
