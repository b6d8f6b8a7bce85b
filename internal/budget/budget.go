// Package budget bounds the memory of a client's dirty bytes.
package budget

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/wait"
)

// Budget bounds memory. A caller that needs more waits until another gives some back.
type Budget struct {
	max int64

	mu    sync.Mutex
	used  int64
	freed wait.News
	all   *Shared // nil: none
}

// New returns a budget of so many bytes. all may be nil.
func New(max int64, all *Shared) *Budget { return &Budget{max: max, all: all} }

// NewShared returns a bound of so many bytes.
func NewShared(max int64) *Shared { return &Shared{max: max} }

// Take takes n bytes if they are free. The first caller gets any number, so no client waits for the bytes of another one.
func (b *Budget) Take(n int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used > 0 && (b.used+int64(n) > b.max || b.all.above(n, 1)) {
		return false
	}
	b.addLocked(int64(n))
	return true
}

// +checklocks:b.mu
func (b *Budget) addLocked(n int64) {
	if b.used += n; b.all != nil {
		b.all.used.Add(n)
	}
}

// Leave takes what is used out of the budget of several clients.
func (b *Budget) Leave() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all.used.Add(-b.used)
	b.all = nil
}

// Exceed takes n bytes even if they are not free. The caller gives back as many soon.
func (b *Budget) Exceed(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(int64(n))
}

// Give returns n bytes.
func (b *Budget) Give(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(-int64(n))
	b.freed.Wake()
}

// Wait returns when another caller gives some back, when ctx ends, or after d.
func (b *Budget) Wait(ctx context.Context, d time.Duration) {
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

// Over reports whether more than half is used.
func (b *Budget) Over() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used > b.max/2 || b.all.above(0, 2)
}

// InUse returns the bytes that are taken.
func (b *Budget) InUse() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// Shared bounds the sum of the budgets of several clients.
type Shared struct {
	max  int64
	used atomic.Int64
}

// above reports whether n more bytes would take more than a part of it. s may be nil.
func (s *Shared) above(n int, part int64) bool {
	return s != nil && s.used.Load()+int64(n) > s.max/part
}

// InUse returns the bytes that all budgets have taken.
func (s *Shared) InUse() int64 { return s.used.Load() }
