// Package pace limits the bytes a second of work in the background.
package pace

import (
	"cmp"
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"dfs/internal/wait"
)

// Limiter is a rate.Limiter whose rate an admin may change at any time, and that takes more than its burst at once.
type Limiter struct {
	Burst int // bytes that may pass at once, whatever the rate; 0: 16 KiB

	once   sync.Once
	bucket *rate.Limiter
}

// Wait waits until work of n bytes is within the rate. began is when that work began, which may be now.
func (l *Limiter) Wait(ctx context.Context, began time.Time, n int, perSecond int64) error {
	burst, limit := cmp.Or(l.Burst, 16<<10), rate.Limit(max(perSecond, 1))
	l.once.Do(func() { l.bucket = rate.NewLimiter(limit, burst) })
	l.bucket.SetLimitAt(began, limit)
	var left time.Duration
	for ; n > 0; n -= burst {
		left = l.bucket.ReserveN(began, min(n, burst)).Delay()
	}
	if left > time.Millisecond { // a shorter debt is not worth a timer, and the next call pays it
		wait.For(ctx, left)
	}
	return ctx.Err()
}
