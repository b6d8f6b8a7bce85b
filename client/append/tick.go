package append

import (
	"fmt"
	"time"

	"dfs"
)

// tickLoop does what is timed: it finds stalled links, tries stuck layouts again, seals idle chunks,
// and closes idle links. It sleeps while there is nothing to do.
func (a *Appender) tickLoop() {
	t := time.NewTimer(tick)
	defer t.Stop()
	for {
		next := a.tick(time.Now())
		var due <-chan time.Time
		if next > 0 {
			t.Reset(next)
			due = t.C
		}
		select {
		case <-due:
		case <-a.timed: // something may be due earlier now
			if next == 0 {
				continue
			}
			select { // but not before a tick is over
			case <-time.After(tick):
			case <-a.ctx.Done():
			}
		case <-a.ctx.Done():
			return
		}
	}
}

// tick checks everything once. It returns when to check again, 0 if there is nothing to check.
func (a *Appender) tick(now time.Time) (next time.Duration) {
	stuck, waiting, idle := false, false, false
	var links, unused []*link
	a.mu.Lock()
	for id, l := range a.links {
		if now.Sub(l.used) < linkIdle { // an append ends within answerMax, which is less
			links, idle = append(links, l), true
			continue
		}
		unused = append(unused, l)
		delete(a.links, id)
	}
	for _, l := range a.lanes {
		stuck = stuck || len(l.queue) > 0
		if c := l.chunk; c != nil {
			a.moveLocked(c, now)
			switch {
			case len(c.records) == 0 && now.Sub(c.used) >= c.idleMax(now):
				l.paused = c.used
				a.retireLocked(c)
			case !c.retry.IsZero() && now.After(c.retry):
				a.retireLocked(c)
			}
			idle = true
		}
	}
	seal := false
	for _, c := range a.closing {
		a.moveLocked(c, now)
		waiting = true
		seal = seal || now.Sub(c.overSince) >= sealAfter && c.uncommitted == 0 && len(c.records) == 0
	}
	for id, until := range a.full {
		if now.After(until) {
			delete(a.full, id)
		}
	}
	a.mu.Unlock()
	for _, l := range unused {
		l.fail(errIdle)
	}
	for _, l := range links {
		if a.inspect(l, now) {
			waiting = true
		}
	}
	if seal {
		a.commit.Wake()
	}
	if stuck {
		a.kick.Wake()
	}
	switch {
	case stuck || waiting:
		return tick
	case idle:
		return chunkIdle / 4
	}
	return 0
}

// inspect fails a link that has stalled. It reports whether the link waits for an answer.
func (a *Appender) inspect(l *link, now time.Time) (waiting bool) {
	l.mu.Lock()
	waiting = len(l.waiting) > 0
	silent := now.Sub(l.since)
	oldest := now
	for _, o := range l.waiting {
		if o.at.Before(oldest) {
			oldest = o.at
		}
	}
	l.mu.Unlock()
	if !waiting {
		return false
	}
	switch {
	case l.chained && silent >= chainPatience || silent >= a.patience(l.server) || now.Sub(oldest) >= answerMax ||
		silent >= 2*stallAfter && a.retryEarly(l.server, now):
		l.fail(fmt.Errorf("%w for %v", errStalled, max(silent, now.Sub(oldest)).Round(time.Millisecond)))
	case silent >= reportAfter && !l.chained:
		a.mu.Lock()
		if s := a.suspects[l.server]; s == nil || !s.reporting && now.After(s.until) {
			a.reportLocked(l.server, fmt.Sprintf("%v for %v", errStalled, silent.Round(time.Millisecond)))
		}
		a.mu.Unlock()
	}
	return true
}

// patience returns how long a server may be silent. If the leader finds it up again and again, it
// is slow and gets more time.
func (a *Appender) patience(id dfs.NodeID) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.suspects[id]
	if s == nil {
		return stallAfter
	}
	return min(stallAfter<<min(max(s.failures-1, 0), 3), stallMax)
}

// retryEarly reports whether to give up on a silent server that is up. If one of its disks hangs, a new chunk gets another.
// If it is just slow, that wastes the wait, so it is tried rarely.
func (a *Appender) retryEarly(id dfs.NodeID, now time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now.Sub(a.retried[id]) < asideMax {
		return false
	}
	a.retried[id] = now
	if s := a.suspects[id]; s != nil {
		s.failures, s.until = 0, time.Time{}
	}
	return true
}

// HasOpenChunk reports whether a new map could make the appender seal a chunk.
func (a *Appender) HasOpenChunk() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, l := range a.lanes {
		if l.chunk != nil {
			return true
		}
	}
	return false
}
