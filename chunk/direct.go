package chunk

import (
	"sync"
	"time"
)

// A full record is a part of a stream. It passes by the kernel's cache, which would cost a copy and would push out
// what clients read. But without room in the backlog the server waits for each record by itself. A slow disk then does
// better with the cache.
const (
	directRound = 32                   // direct writes that are judged together
	directSlow  = 8 * time.Millisecond // a slow disk takes longer for half of them
	directPause = time.Minute          // a slow disk gets no direct writes for so long
)

// directWrites decides whether a disk gets direct writes.
type directWrites struct {
	mu    sync.Mutex
	count int
	slow  int
	next  time.Time // no direct write before
}

// pay reports whether a write that begins now should be direct.
func (d *directWrites) pay(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !now.Before(d.next)
}

// note counts a direct write.
func (d *directWrites) note(began, ended time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if ended.Sub(began) > directSlow {
		d.slow++
	}
	if d.count++; d.count < directRound {
		return
	}
	if d.slow >= directRound/2 {
		d.next = ended.Add(directPause)
	}
	d.count, d.slow = 0, 0
}
