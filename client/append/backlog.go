package append

import (
	"math"
	"time"

	"dfs"
)

// Another client that needs a file waits until its bytes are stored. Behind a slow link, a full write buffer would hold
// that client for a minute. So writers wait when the backlog would take more than a few seconds, as they do in Linux.

const (
	backlogMin    = 8 << 20 // allowed at any rate
	backlogGrowth = 4
	backlogTime   = 4 * time.Second
)

// throughput estimates how many bytes the servers store in backlogTime. Idle time does not count.
type throughput struct {
	bytes float64
	large float64   // of these bytes, those of large records
	busy  float64   // seconds that those took
	last  time.Time // of the last answer
}

func (t *throughput) note(r *record, now time.Time) {
	busy := now.Sub(later(t.last, r.at))
	kept := math.Exp(-busy.Seconds() / backlogTime.Seconds())
	t.bytes, t.last = t.bytes*kept+float64(r.length), now
	if r.length >= bigPiece {
		t.large, t.busy = t.large*kept+float64(r.length), t.busy*kept+busy.Seconds()
	}
}

// rate returns the bytes a second of large records.
func (t *throughput) rate() float64 { return t.large / max(t.busy, time.Millisecond.Seconds()) }

// backlog returns how many bytes may wait. While few have been stored, it trusts their rate only so far.
func (t *throughput) backlog() int {
	return int(max(backlogMin, t.bytes, min(backlogGrowth*t.bytes, t.rate())))
}

// Behind reports whether writers of a layout should wait for the records that are under way.
func (a *Appender) Behind(layout dfs.Layout) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	q, records, bytes := a.queueLocked(layout), 0, 0
	for _, l := range q.lanes {
		records, bytes = records+l.records, bytes+l.backlog()
	}
	if records == 0 && q.trouble != "" && !a.granting { // no servers take it, and the whole buffer may bridge that
		return false
	}
	return bytes > q.stored.backlog()
}

// UnderWay returns the bytes that servers are storing, with those that queue behind them.
func (a *Appender) UnderWay() (bytes int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, l := range a.lanes {
		if l.records > 0 {
			bytes += int64(l.backlog())
		}
	}
	return bytes
}
