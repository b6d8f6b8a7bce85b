package server

import (
	"context"
	"time"

	"dfs/internal/wait"
	"dfs/meta"
	"dfs/rpc"
)

// settle waits until the mounts have returned their grants of some quotas, and their removed files are free. With all, they
// return every grant.
func (l *leadership) settle(ctx context.Context, short []meta.QuotaID, all bool) error {
	done := l.leases.WantGrants(short, all)
	l.quotas.settle.Wake()
	select {
	case <-done:
		return nil
	case <-l.ctx.Done():
		return l.s.notReady()
	case <-ctx.Done():
		return rpc.Unavailable("waiting for mounts to return their part of a quota: %v", ctx.Err())
	}
}

// settleGrants does what settle waits for.
func (l *leadership) settleGrants() {
	l.Go(func() { endGraceTimes(l) })
	for {
		select {
		case <-l.quotas.settle:
		case <-l.ctx.Done():
			return
		}
		done := l.leases.RecallGrants()
		l.reapNow(false)
		close(done)
		wait.For(l.ctx, settlePause)
	}
}

const settlePause = 20 * time.Millisecond // so that a program at its limit does not keep all mounts busy
