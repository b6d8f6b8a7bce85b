package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/wait"
)

// budget bounds memory. A caller that needs more waits until another gives some back.
type budget struct {
	max int64

	mu    sync.Mutex
	used  int64
	freed wait.News
	all   *sharedBudget // nil: none
}

func newBudget(max int64) *budget { return &budget{max: max} }

// take takes n bytes if they are free. The first caller gets any number, so no client waits for the bytes of another one.
func (b *budget) take(n int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used > 0 && (b.used+int64(n) > b.max || b.all.above(n, 1)) {
		return false
	}
	b.addLocked(int64(n))
	return true
}

// +checklocks:b.mu
func (b *budget) addLocked(n int64) {
	if b.used += n; b.all != nil {
		b.all.used.Add(n)
	}
}

// leave takes what is used out of the budget of several clients.
func (b *budget) leave() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all.used.Add(-b.used)
	b.all = nil
}

// exceed takes n bytes even if they are not free. The caller gives back as many soon.
func (b *budget) exceed(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(int64(n))
}

func (b *budget) give(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(-int64(n))
	b.freed.Wake()
}

// wait returns when another caller gives some back, when ctx ends, or after d.
func (b *budget) wait(ctx context.Context, d time.Duration) {
	b.mu.Lock()
	freed := b.freed.Next()
	b.mu.Unlock()
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-freed:
	case <-t.C:
	case <-ctx.Done():
	}
}

// over reports whether more than half is used.
func (b *budget) over() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used > b.max/2 || b.all.above(0, 2)
}

func (b *budget) inUse() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// sharedBudget bounds the sum of the budgets of several clients.
type sharedBudget struct {
	max  int64
	used atomic.Int64
}

// above reports whether n more bytes would take more than a part of it. s may be nil.
func (s *sharedBudget) above(n int, part int64) bool {
	return s != nil && s.used.Load()+int64(n) > s.max/part
}
