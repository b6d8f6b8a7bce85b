package append

import "time"

// pushDelay is how long pieces gather if no caller waits for them. Each record costs each of its servers a sync.
const pushDelay = 20 * time.Millisecond

// Push sends all submitted pieces that can be sent now, and ends the delays of PushSoon. It does not wait for answers.
func (a *Appender) Push() {
	a.mu.Lock()
	if a.pacing.pushed = a.stamps; a.pacing.soon {
		a.commit.Wake()
	}
	a.mu.Unlock()
	a.push(true)
}

// PushSoon is Push for pieces that no caller waits for. Files that a program closes one after the other
// share a record and a Commit.
func (a *Appender) PushSoon() {
	a.mu.Lock()
	enough := false
	for _, l := range a.lanes {
		enough = enough || l.queuedBytes >= bigPiece
	}
	if !enough && !a.gathering {
		a.gathering = true
		time.AfterFunc(pushDelay, func() {
			a.mu.Lock()
			a.gathering = false
			a.mu.Unlock()
			a.push(true)
		})
	}
	a.mu.Unlock()
	if enough {
		a.push(true)
	}
}

// push sends the pieces of the queues that are due. With all, each queue is.
func (a *Appender) push(all bool) {
	var queues [4]*lane // more layouts than that at once are rare
	a.mu.Lock()
	todo := queues[:0]
	for _, l := range a.lanes {
		if all && len(l.queue) > 0 {
			l.due = true
		}
		switch {
		case !l.due || l.pumping || l.windowFull() || a.closed:
		case l.isFirst():
			todo = append(todo, l)
		case len(l.queue) > 0: // checksums and parity take another processor
			a.wg.Go(func() { a.pump(l) })
		}
	}
	a.mu.Unlock()
	for _, l := range todo {
		a.pump(l)
	}
}

// pumpLoop sends what was due and could not be sent.
func (a *Appender) pumpLoop() {
	for {
		select {
		case <-a.kick:
			a.push(false)
		case <-a.ctx.Done():
			return
		}
	}
}
