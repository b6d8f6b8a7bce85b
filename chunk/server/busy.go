package server

import (
	"sync"
	"time"
)

// How much a server slows repair down while programs use it.
const (
	busyRequests = 8 // a busy server got so many in this second and the one before
	busyShare    = 6 // a busy server repairs at this part of its rate, but at least at busyLeast
	busyLeast    = 1 << 20
)

// busy counts the requests of programs in the last two seconds.
type busy struct {
	mu     sync.Mutex
	second int64 // since 1970
	now    int   // requests in that second
	before int   // requests in the second before
}

// turnLocked moves on to a second.
//
// +checklocks:b.mu
func (b *busy) turnLocked(at time.Time) {
	switch s := at.Unix(); {
	case s == b.second+1:
		b.second, b.before, b.now = s, b.now, 0
	case s != b.second:
		b.second, b.before, b.now = s, 0, 0
	}
}

// note counts a request of a program.
func (b *busy) note(at time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.turnLocked(at)
	b.now++
}

// is reports whether programs use the server much.
func (b *busy) is(at time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.turnLocked(at)
	return b.now+b.before >= busyRequests
}

// yield returns a part of a rate while programs use the server, and else all of it.
func (b *busy) yield(rate int64) int64 {
	if !b.is(time.Now()) {
		return rate
	}
	return min(rate, max(rate/busyShare, busyLeast))
}
