package view

import (
	"sync"
	"time"
)

// lastReply is when a thread last got a reply that it had waited for. Its next request is younger than that.
type lastReply struct {
	mu     sync.Mutex
	thread uint32
	at     time.Duration // by clock
}

// Answered notes that a thread is about to get such a reply.
func (t *Table) Answered(thread uint32, now time.Time) {
	last := &t.replies[thread%uint32(len(t.replies))]
	last.mu.Lock()
	defer last.mu.Unlock()
	last.thread, last.at = thread, clock(now)
}

// madeAfter returns a time by clock after which the kernel has made a request; 0: unknown.
func (t *Table) madeAfter(r Request) time.Duration {
	last := &t.replies[r.Thread%uint32(len(t.replies))]
	last.mu.Lock()
	defer last.mu.Unlock()
	if r.Thread == 0 || last.thread != r.Thread || last.at > clock(r.Began) {
		return 0
	}
	return last.at
}
