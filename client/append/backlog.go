package append

import (
	"math"
	"time"

	"dfs"
)

// Another client that needs a file waits until its bytes are stored. Behind a slow link, a full write buffer would hold
// that client for a minute. So writers wait when the backlog would take more than a few seconds, as they do in Linux.

const (
	backlogMin  = 8 << 20 // allowed at any rate
	backlogTime = 4 * time.Second
)

// throughput estimates how many bytes the servers store in backlogTime. Idle time does not count.
type throughput struct {
	bytes float64
	last  time.Time // of the last answer
}

func (t *throughput) note(r *record, now time.Time) {
	busy := now.Sub(later(t.last, r.at))
	t.bytes = t.bytes*math.Exp(-busy.Seconds()/backlogTime.Seconds()) + float64(r.length)
	t.last = now
}

// Behind reports whether writers of a layout should wait for the records that are under way.
func (a *Appender) Behind(layout dfs.Layout) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	l := a.queues[layout]
	if l == nil || l.records == 0 && l.trouble != "" && !a.granting { // no servers take it, and the whole buffer may bridge that
		return false
	}
	return l.queuedBytes+l.bytes > max(backlogMin, int(l.stored.bytes))
}
