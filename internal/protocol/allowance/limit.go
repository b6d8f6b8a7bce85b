// Package allowance keeps a client within its shares of rate limits. The leader divides each limit among the sessions that it
// covers (package meta/rates), and heartbeats carry the shares and their use. See docs/internals/rates.md.
//
// Each share fills a token bucket. A call waits until the calls before it are paid for, and then leaves its own cost as a debt for
// the next one. So a call of any size can pass, and the rate is right over time.
package allowance

import (
	"crypto/sha256"
	"encoding/binary"
	"time"

	"dfs/proto/adminpb"
)

// Resource is what a limit counts. It is also the index in the lists of metapb.RateShare and metapb.RateReport.
type Resource int

// The resources.
const (
	Read Resource = iota // bytes
	Write
	Operations
	Resources // how many there are
)

// ID returns the number by which heartbeats name a limit. So a gateway does not learn the names of keys outside its folder.
func ID(kind adminpb.RateLimit_Kind, name string) uint64 {
	sum := sha256.Sum256(append([]byte{byte(kind)}, name...))
	return binary.BigEndian.Uint64(sum[:]) >> 1
}

// burst is how much of an unused share a bucket saves. More would let a flood hit the disks in waves.
const burst = 250 * time.Millisecond

// bucket is a token bucket with a queue. A caller's place in the queue is the value of taken when it arrives.
type bucket struct {
	share, whole float64 // each second; 0: no limit
	taken        float64 // tokens that all callers so far have asked for
	earned       float64 // tokens that the share has brought in
	used         float64 // since the last report
	owed         bool    // the last report said that there is a debt
}

// debt returns the tokens that are still to be earned. A negative debt is saved tokens.
func (b *bucket) debt() float64 { return b.taken - b.earned }

// until returns how long it takes until the turn of a place in the queue has come.
func (b *bucket) until(place float64) time.Duration {
	if b.share == 0 {
		return 0
	}
	return time.Duration(min((place-b.earned)/b.share, time.Hour.Seconds()) * float64(time.Second))
}

// limit is a client's part of one rate limit. Meter.mu guards it.
type limit struct {
	buckets  [Resources]bucket
	at       time.Time     // up to which the buckets have earned
	waiters  int           // calls that it holds back now
	waited   time.Duration // by all of them, since the last report
	requests int           // of a gateway, under way
}

// advance brings the limit up to date.
func (l *limit) advance(now time.Time) {
	passed := max(now.Sub(l.at), 0)
	l.at, l.waited = now, l.waited+time.Duration(l.waiters)*passed
	for i := range l.buckets {
		b := &l.buckets[i]
		if b.earned = min(b.earned+b.share*passed.Seconds(), b.taken+b.share*burst.Seconds()); b.share == 0 {
			b.earned = b.taken // a limit that is set later begins without a debt
		}
	}
}
