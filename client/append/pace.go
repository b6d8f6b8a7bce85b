package append

import (
	"fmt"
	"slices"
	"time"

	"dfs"
)

// A record that enough servers have on disk (dfs.Layout.MinWrite) does not wait long for slow ones.
// They get no new chunks for a while. Repair adds their fragments, as for servers that were down.

// Bounds for judging servers by their answers.
const (
	moveAfter  = time.Second            // an append may take so much longer than at MinWrite servers
	lateMin    = 200 * time.Millisecond // an answer within this time is never late
	lateFactor = 10                     // nor is one within so many times the time of MinWrite servers
	lateSpan   = time.Second            // a server is slow if all its answers are late for so long
	lateLeast  = 3                      // and if there are so many

	asideMin = 10 * time.Second // a slow server gets no new chunks for so long, and for twice as long the next time
	asideMax = 5 * time.Minute
)

// pace is how a server answers, compared with other servers that got the same records.
type pace struct {
	late  int       // late answers in a row
	since time.Time // when the first of them was sent
	aside time.Time // no new chunks before
	times int       // how often that happened in a row
}

// +checklocks:a.mu
func (a *Appender) asideLocked(id dfs.NodeID, now time.Time) bool {
	p := a.paces[id]
	return p != nil && now.Before(p.aside)
}

// slowLocked gives a server no new chunks for a while.
//
// +checklocks:a.mu
func (a *Appender) slowLocked(id dfs.NodeID, now time.Time, reason string) {
	p := a.paces[id]
	if p == nil {
		p = &pace{}
		a.paces[id] = p
	}
	p.late = 0
	if now.Before(p.aside) {
		return // the append was sent before
	}
	d := min(asideMin<<min(p.times, 10), asideMax)
	p.aside = now.Add(d)
	p.times++
	a.stats.ServerSlow++
	if a.cfg.Skipped != nil && !a.closed {
		a.wg.Go(func() { a.cfg.Skipped(a.ctx, id, d) })
	}
	a.cfg.Logger.Warn("chunk server is slow and gets no new chunks for a while", "server", id.String(), "for", d, "reason", reason)
	for _, l := range a.lanes {
		if c := l.chunk; c != nil && slices.Contains(c.servers, id) {
			a.retireLocked(c)
		}
	}
}

// retryLocked returns when to try the servers again that a chunk lacks because they are slow or
// full; zero: it lacks none. A program may write to one chunk for days, and until then the chunk
// has fewer copies.
//
// +checklocks:a.mu
func (a *Appender) retryLocked(c *chunk, now time.Time) (at time.Time) {
	for i, id := range a.cluster.ActingOf(c.id) {
		switch {
		case c.servers[i] != 0:
		case now.Before(a.full[id]):
			at = later(at, now.Add(fullRetry))
		case a.asideLocked(id, now):
			at = later(at, a.paces[id].aside)
		case a.cutOffLocked(id, now):
			at = later(at, now.Add(asideMin))
		}
	}
	return at
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// judgeLocked compares how long a server took for a record with how long other servers took.
//
// +checklocks:a.mu
func (a *Appender) judgeLocked(r *record, server dfs.NodeID, now time.Time) {
	took := now.Sub(r.at)
	if r.enough == 0 {
		if count(r.chunk.servers)-r.waiting >= r.chunk.lane.layout.MinWrite() {
			r.enough = max(took, 1)
		}
		delete(a.paces, server)
		return
	}
	if took < max(lateFactor*r.enough, lateMin) {
		delete(a.paces, server)
		return
	}
	p := a.paces[server]
	if p == nil {
		p = &pace{}
		a.paces[server] = p
	}
	if p.late == 0 {
		p.since = r.at
	}
	if p.late++; p.late >= lateLeast && now.Sub(p.since) >= lateSpan {
		a.slowLocked(server, now, fmt.Sprintf("%v for an append that others did in %v", took.Round(time.Millisecond), r.enough.Round(time.Microsecond)))
	}
}

// moveLocked breaks the chunk if its oldest record waits only for servers that take much longer
// than the rest.
//
// +checklocks:a.mu
func (a *Appender) moveLocked(c *chunk, now time.Time) {
	for _, r := range c.records {
		more := now.Sub(r.at) - r.enough
		if r.enough == 0 || r.acked || more < max(moveAfter, lateFactor*r.enough) {
			continue
		}
		for i, id := range c.servers {
			if id != 0 && r.got>>i&1 == 0 {
				a.slowLocked(id, now, fmt.Sprintf("no answer after %v to an append that others did in %v", (more+r.enough).Round(time.Millisecond), r.enough.Round(time.Microsecond)))
			}
		}
		a.breakLocked(c)
		a.kick.Wake()
		return
	}
}
