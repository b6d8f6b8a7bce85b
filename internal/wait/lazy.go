package wait

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Lazy is a context that can be cancelled, and may have a deadline. It starts its timer, and registers with its parent, only
// when a caller waits for it. So it costs little in calls that are answered from memory.
type Lazy struct {
	parent   context.Context
	deadline time.Time // zero: none

	cancelled atomic.Bool
	started   atomic.Bool // real and stop are set
	once      sync.Once
	real      context.Context
	stop      context.CancelFunc
}

// Bound is context.WithTimeout with a Lazy.
func Bound(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	c := &Lazy{parent: parent, deadline: time.Now().Add(timeout)}
	return c, c.Cancel
}

// Begin gives a new Lazy its parent.
func (c *Lazy) Begin(parent context.Context) { c.parent = parent }

// Cancel ends the context.
func (c *Lazy) Cancel() {
	if c.cancelled.Store(true); c.started.Load() {
		c.stop()
	}
}

func (c *Lazy) start() context.Context {
	c.once.Do(func() {
		if c.deadline.IsZero() {
			c.real, c.stop = context.WithCancel(c.parent)
		} else {
			c.real, c.stop = context.WithDeadline(c.parent, c.deadline)
		}
		if c.started.Store(true); c.cancelled.Load() {
			c.stop()
		}
	})
	return c.real
}

// Deadline implements context.Context.
func (c *Lazy) Deadline() (time.Time, bool) {
	if end, has := c.parent.Deadline(); c.deadline.IsZero() || has && end.Before(c.deadline) {
		return end, has
	}
	return c.deadline, true
}

// Done implements context.Context.
func (c *Lazy) Done() <-chan struct{} { return c.start().Done() }

// Err implements context.Context.
func (c *Lazy) Err() error {
	if c.started.Load() || c.cancelled.Load() || c.parent.Err() != nil || !c.deadline.IsZero() && time.Until(c.deadline) <= 0 {
		return c.start().Err()
	}
	return nil
}

// Value implements context.Context. By it a child finds the real context, and so needs no goroutine to watch this one.
func (c *Lazy) Value(key any) any {
	if c.started.Load() {
		return c.real.Value(key)
	}
	return c.parent.Value(key)
}
