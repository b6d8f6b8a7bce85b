package append

import (
	"context"

	"dfs"
)

// A program can set a file's mtime while earlier writes are not committed. If the leader gets the
// new time first, the later Commit leaves it alone.

// KeepMtime makes all pieces leave the file's mtime alone when they are committed. It reports
// false, and changes nothing, if it is too late: a Commit is under way, or the chunk servers may
// have intents with the times of the writes.
func (f *File) KeepMtime() bool {
	f.a.mu.Lock()
	defer f.a.mu.Unlock()
	if len(f.pieces) > 0 && (f.tracked || f.committingLocked()) {
		return false
	}
	for _, p := range f.pieces {
		p.Mtime = dfs.Time{}
	}
	return true
}

// Committing reports whether a Commit of the file is under way.
func (f *File) Committing() bool {
	f.a.mu.Lock()
	defer f.a.mu.Unlock()
	return f.committingLocked()
}

// +checklocks:f.a.mu
func (f *File) committingLocked() bool {
	return len(f.pieces) > 0 && f.pieces[0].state == committing
}

// Pause waits until no Commit of the file is under way. No other begins until the caller calls
// resume.
func (f *File) Pause(ctx context.Context) (resume func(), err error) {
	a := f.a
	a.mu.Lock()
	defer a.mu.Unlock()
	resume = f.pauseLocked()
	for f.committingLocked() {
		changed := f.changed.Next()
		a.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-a.ctx.Done():
			err = ErrClosed
		}
		a.mu.Lock()
		if err != nil {
			f.paused--
			a.readyLocked(f)
			return nil, err
		}
	}
	return resume, nil
}

// +checklocks:f.a.mu
func (f *File) pauseLocked() (resume func()) {
	f.paused++
	return func() {
		f.a.mu.Lock()
		defer f.a.mu.Unlock()
		f.paused--
		f.a.readyLocked(f)
	}
}
