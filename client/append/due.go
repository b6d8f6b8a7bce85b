package append

import (
	"slices"
	"time"
)

// This file decides when a Commit starts. Each one costs each master a sync, however few pieces it has. So a Commit that no
// caller waits for gathers pieces first.

// How long a Commit gathers.
const (
	lazyDelay = 20 * time.Millisecond  // pieces that are durable without it, or whose stream has more on their way
	moreDelay = 200 * time.Millisecond // after a piece with More. It bounds how long a slow owner keeps its buffers
	// Pieces that only PushSoon has sent wait until the last Commit is so old. So a single file is committed at once, and
	// the files of a tree share few Commits.
	soonEvery = 50 * time.Millisecond
)

// pacing is what an appender knows for that. Appender.mu guards it.
type pacing struct {
	last   time.Time // when the last Commit began
	next   time.Time // when a timer starts one; in the past: there is no timer
	pushed uint64    // stamp of the last piece at the last Push. Only PushSoon has sent later ones
	soon   bool      // such pieces are ready, and wait for the timer
	bytes  int       // of such pieces and of later lanes, stored since the last Commit began
}

// hasten notes that a caller waits for the commit of the pieces up to seq, until done.
func (f *File) hasten(seq uint64) (done func()) {
	f.a.mu.Lock()
	defer f.a.mu.Unlock()
	if f.awaited = append(f.awaited, seq); f.listed && f.writtenLocked(seq) {
		f.a.commit.Wake()
	}
	return func() {
		f.a.mu.Lock()
		defer f.a.mu.Unlock()
		i := slices.Index(f.awaited, seq)
		f.awaited = slices.Delete(f.awaited, i, i+1)
	}
}

// dueLocked starts a Commit of a file's ready pieces, now or by a timer. A caller that waits gains nothing by a Commit before
// its last piece is on disk.
//
// +checklocks:a.mu
func (a *Appender) dueLocked(f *File) {
	now := time.Now()
	delay := a.delayLocked(f, now)
	awaited := len(f.awaited) > 0 && f.writtenLocked(slices.Min(f.awaited))
	if delay <= 0 || awaited || a.pacing.bytes >= commitBytes {
		a.commit.Wake()
		return
	}
	if at := now.Add(delay); !a.pacing.next.After(now) || at.Before(a.pacing.next) {
		a.pacing.next = at
		time.AfterFunc(delay, a.commit.Wake)
	}
}

// delayLocked returns how long the Commit of a file's ready pieces may gather others, if no caller waits for it.
//
// +checklocks:a.mu
func (a *Appender) delayLocked(f *File, now time.Time) time.Duration {
	first, last := f.pieces[0], f.pieces[len(f.pieces)-1]
	mayWait := last.state != ready || last.More
	if f.tracked {
		mayWait = a.durableLocked(f, first.seq)
	}
	switch {
	case mayWait && last.More:
		return moreDelay
	case mayWait:
		return lazyDelay
	case first.stamp > a.pacing.pushed:
		a.pacing.soon = true
		return a.pacing.last.Add(soonEvery).Sub(now)
	}
	return 0
}
