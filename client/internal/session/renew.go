package session

import (
	"context"

	"dfs/rpc"
)

// renewal is the opening of another session. err is set before done is closed.
type renewal struct {
	done chan struct{}
	err  error
}

// Renew waits until another session has taken the place of old, and returns it. It fails if the masters refuse that.
func (k *Link) Renew(ctx context.Context, old *Session) (*Session, error) {
	for {
		k.renewMu.Lock()
		if s := k.Current.Load(); s != old {
			k.renewMu.Unlock()
			return s, nil
		}
		if k.life.Ctx.Err() != nil || k.leaving {
			k.renewMu.Unlock()
			return nil, rpc.ErrClosed
		}
		if k.renewal == nil {
			r := &renewal{done: make(chan struct{})}
			k.renewal = r
			k.life.Tasks.Go(func() {
				r.err = k.on.Expired()
				k.renewMu.Lock()
				k.renewal = nil
				k.renewMu.Unlock()
				close(r.done)
			})
		}
		r := k.renewal
		k.renewMu.Unlock()
		select {
		case <-r.done:
			if r.err != nil {
				return nil, r.err
			}
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
