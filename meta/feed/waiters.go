package feed

import (
	"context"
	"sync"
	"time"

	"dfs"
	"dfs/internal/wait"
)

// gather is the pause between two rounds of Waiters.Run, so that the readers of a busy folder get many events at once.
const gather = 20 * time.Millisecond

// Waiters wakes the readers in whose folders something has happened. It looks at each event once, so a reader of a quiet folder
// costs nothing while others are busy.
type Waiters struct {
	log *Log

	mu      sync.Mutex
	waiting map[dfs.Ino]map[*Waiter]bool
	checked uint64 // index of the last entry whose events concern none of them, or came before them
}

// Waiter is a reader that waits.
type Waiter struct {
	Woken chan struct{} // is closed when there may be events for it

	all    *Waiters
	folder dfs.Ino
	quiet  uint64 // Waiters.checked when it left; guarded by Waiters.mu
}

// NewWaiters returns the waiters of a log. They wake only while Run runs.
func NewWaiters(log *Log) *Waiters {
	return &Waiters{log: log, waiting: map[dfs.Ino]map[*Waiter]bool{}}
}

// Add makes a waiter. The reader calls it before it reads, so that it misses nothing in between. Leave must follow.
func (w *Waiters) Add(folder dfs.Ino) *Waiter {
	x := &Waiter{Woken: make(chan struct{}), all: w, folder: folder}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.waiting) == 0 {
		w.checked = max(w.checked, w.log.published.Load())
	}
	if w.waiting[folder] == nil {
		w.waiting[folder] = map[*Waiter]bool{}
	}
	w.waiting[folder][x] = true
	return x
}

// Leave ends the wait. It returns an index up to which nothing has happened in the folder since the read that followed Add. So the
// cursor of an idle reader keeps up with a log that turns over faster than the reader asks.
func (x *Waiter) Leave() (quiet uint64) {
	w := x.all
	w.mu.Lock()
	defer w.mu.Unlock()
	if same := w.waiting[x.folder]; same[x] {
		x.quiet = w.checked
		if delete(same, x); len(same) == 0 {
			delete(w.waiting, x.folder)
		}
	}
	return x.quiet
}

// Len returns the number of waiters.
func (w *Waiters) Len() (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, same := range w.waiting {
		n += len(same)
	}
	return n
}

// Run wakes waiters until ctx ends. read calls its argument with the latest rows.
func (w *Waiters) Run(ctx context.Context, read func(func(Rows) error) error) {
	p := placer{log: w.log}
	for {
		if from, needed := w.begin(); needed {
			var touched []dfs.Ino
			all := false
			err := read(func(rows Rows) (err error) {
				p.rows = rows
				touched, all, err = p.touched(afterEntry(from))
				return err
			})
			w.wake(p.rows.Index, touched, all || err != nil) // the readers report a failure
			wait.For(ctx, gather)
		}
		select {
		case <-w.log.news:
		case <-ctx.Done():
			return
		}
	}
}

func (w *Waiters) begin() (checked uint64, needed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.checked, len(w.waiting) > 0
}

// touched lists the folders that the events behind a point concern. all says that they may concern any.
func (p *placer) touched(from point) (folders []dfs.Ino, all bool, _ error) {
	for {
		b, whole := p.log.next(from)
		if !whole || b == nil || b.firstIndex() > p.rows.Index {
			return folders, !whole, nil
		}
		found, err := p.places(b)
		if found == nil || found.lost {
			return nil, true, err
		}
		folders, from = append(folders, found.touched...), b.end()
	}
}

// wake ends a round that has looked at all entries up to an index.
func (w *Waiters) wake(index uint64, folders []dfs.Ino, all bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if all {
		for folder := range w.waiting {
			folders = append(folders, folder)
		}
	}
	for _, folder := range folders {
		for x := range w.waiting[folder] {
			x.quiet = w.checked
			close(x.Woken)
		}
		delete(w.waiting, folder)
	}
	w.checked = max(w.checked, index)
}
