package quota

import (
	"context"
	"time"

	"dfs/internal/wait"
	"dfs/meta"
	"dfs/rpc"
)

// settle waits until the mounts have returned their grants of some quotas, and their removed files are free. With all, they
// return every grant.
func (k *Keeper) settle(ctx context.Context, short []meta.QuotaID, all bool) error {
	done := k.term.Leases.WantGrants(short, all)
	k.unsettled.Wake()
	select {
	case <-done:
		return nil
	case <-k.ctx.Done():
		return k.group.NotReady()
	case <-ctx.Done():
		return rpc.Unavailable("waiting for mounts to return their part of a quota: %v", ctx.Err())
	}
}

// settleGrants does what settle waits for.
func (k *Keeper) settleGrants() {
	k.term.Go(func() { k.endGraceTimes() })
	for {
		select {
		case <-k.unsettled:
		case <-k.ctx.Done():
			return
		}
		done := k.term.Leases.RecallGrants()
		k.term.Reap()
		close(done)
		wait.For(k.ctx, settlePause)
	}
}

const settlePause = 20 * time.Millisecond // so that a program at its limit does not keep all mounts busy
