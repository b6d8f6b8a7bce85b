package server

import (
	"context"
	"sync"
	"time"

	"dfs/internal/wait"
)

// Rates in bytes a second for each disk, unless an admin has set one for the whole server.
const (
	defaultRepairRate = 128 << 20
	defaultScrubRate  = 32 << 20
)

// paceBurst is how many bytes may pass at once, whatever the rate.
const paceBurst = 4 << 20

// throttle limits one kind of work. Each disk has a rate of its own, so the work grows with the disks. A rate that an
// admin has set counts for all disks together, because it may protect the network.
type throttle struct {
	each  int64        // bytes a second of one disk
	whole func() int64 // bytes a second of the server; 0: not set

	mu     sync.Mutex
	pacers map[string]*pacer // by data folder; the empty name has that of the server
}

// of returns the pacer for a data folder, and its full rate. shared says that all folders have this pacer.
func (t *throttle) of(dir string) (p *pacer, rate int64, shared bool) {
	rate = t.each
	if whole := t.whole(); whole > 0 {
		dir, rate, shared = "", whole, true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.pacers == nil {
		t.pacers = map[string]*pacer{}
	}
	if t.pacers[dir] == nil {
		t.pacers[dir] = &pacer{}
	}
	return t.pacers[dir], rate, shared
}

// disks returns how many of some disks the rate keeps busy.
func (t *throttle) disks(have int) int {
	if whole := t.whole(); whole > 0 {
		have = int(min(int64(have), (whole-1)/t.each+1))
	}
	return max(have, 1)
}

// pacer limits a rate of bytes.
type pacer struct {
	mu   sync.Mutex
	next time.Time // when the bytes so far would have passed at the rate
}

// wait waits until n bytes may pass.
func (p *pacer) wait(ctx context.Context, n int, perSecond int64) error {
	p.mu.Lock()
	now, rate := time.Now(), float64(perSecond)
	burst := time.Duration(float64(paceBurst) / rate * float64(time.Second))
	if earliest := now.Add(-burst); p.next.Before(earliest) {
		p.next = earliest
	}
	p.next = p.next.Add(time.Duration(float64(n) / rate * float64(time.Second)))
	left := p.next.Sub(now)
	p.mu.Unlock()
	if left > time.Millisecond {
		wait.For(ctx, left)
	}
	return ctx.Err()
}
