package session

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/wait"
)

// Resting says whether the client rests. Only beatLoop changes that.
type Resting struct {
	beating wait.Kick
	Used    atomic.Bool  // a program has needed a lease or the leader since the last heartbeat
	Busy    atomic.Int32 // requests and recalls under way
	Asleep  atomic.Bool  // requests wait until the client has attached again
	usedAt  int64        // by Config.Clock; only beatLoop uses it

	mu      sync.Mutex
	woken   wait.News
	streams context.Context // ends when the client begins to rest
	hangUp  context.CancelFunc
}

// Touch notes a use, and wakes the client.
func (r *Resting) Touch() {
	if !r.Used.Load() {
		if r.Used.Store(true); r.Asleep.Load() {
			r.beating.Wake()
		}
	}
}

// Enter waits until the client is awake, and keeps it so until leave. Else the reply would come without leases.
func (r *Resting) Enter(ctx context.Context) error {
	r.Busy.Add(1)
	if r.Touch(); !r.Asleep.Load() {
		return nil
	}
	if _, err := r.Awake(ctx); err != nil {
		r.Leave()
		return fmt.Errorf("no master has answered in time: %w", err)
	}
	return nil
}

// Leave ends what Enter has begun.
func (r *Resting) Leave() { r.Busy.Add(-1) }

// Awake waits until the client is awake, without waking it. The result ends with the next rest.
func (r *Resting) Awake(ctx context.Context) (context.Context, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.Asleep.Load() {
		if err := r.woken.Wait(ctx, &r.mu); err != nil {
			return ctx, err
		}
	}
	return r.streams, nil
}

// Unused reports whether nothing has needed the client since the last heartbeat.
func (r *Resting) Unused() bool { return !r.Used.Load() && r.Busy.Load() == 0 }

// Due reports whether the client has been unused for long enough.
func (r *Resting) Due(now int64, after time.Duration) bool {
	if r.Used.Swap(false) || r.Busy.Load() > 0 {
		r.usedAt = now
	}
	return after > 0 && now-r.usedAt >= int64(after)
}

// Begin makes requests wait, and ends the streams. It fails if the client is in use. A use either sees asleep, or is seen here.
func (r *Resting) Begin() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Asleep.Store(true); !r.Unused() {
		r.Asleep.Store(false)
		return false
	}
	r.hangUp()
	return true
}

// End lets requests and streams go on. ctx is that of the client.
func (r *Resting) End(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.streams == nil || r.Asleep.Load() {
		r.streams, r.hangUp = context.WithCancel(ctx)
		r.Used.Store(true)
		r.Asleep.Store(false)
		r.woken.Wake()
	}
}
