// Package closes tells the leader which files their writers have closed, for the change feed. The masters never see close(2)
// otherwise, and a pause between two commits does not mean that a file is whole.
//
// No lock is taken while Reports.mu is held.
package closes

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/internal/lifecycle"
	"dfs/client/internal/queue"
	"dfs/client/internal/session"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// Bounds of the reports.
const (
	gather     = 50 * time.Millisecond // files that are closed within this time share a command
	batchMax   = 2048                  // files in one command
	retryPause = time.Second
	flushWait  = 2 * time.Second
)

// Reports has the closed files that the leader has not heard of.
type Reports struct {
	Unwanted atomic.Bool // a heartbeat has said that the leader takes none

	life    *lifecycle.Life
	link    *session.Link
	changes *queue.Queue
	wake    wait.Kick
	sending chan struct{} // has an element during a send

	mu    sync.Mutex
	files []*metapb.Closed_File // in the order of their closing
	due   map[dfs.Ino]*metapb.Closed_File
}

// New returns reports that are sent once Run runs.
func New(life *lifecycle.Life, link *session.Link, changes *queue.Queue) *Reports {
	return &Reports{life: life, link: link, changes: changes, wake: wait.NewKick(), sending: make(chan struct{}, 1), due: map[dfs.Ino]*metapb.Closed_File{}}
}

// Add notes a file that has no writer any more, and whose bytes are all committed.
func (r *Reports) Add(ino dfs.Ino, uid uint32) {
	if r.Unwanted.Load() {
		return
	}
	f := &metapb.Closed_File{Ino: uint64(ino), Uid: uid}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.files, r.due[ino] = append(r.files, f), f; len(r.files) == 1 {
		r.wake.Wake()
	}
}

// Withdraw takes back the report of a file that a writer opens again, and reports whether there was one.
func (r *Reports) Withdraw(ino dfs.Ino) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	was := r.due[ino] != nil
	delete(r.due, ino)
	return was
}

// Run sends the reports until the client ends.
func (r *Reports) Run() {
	for {
		select {
		case <-r.wake:
		case <-r.life.Ctx.Done():
			return
		}
		r.life.Sleep(gather)
		if err := r.send(r.life.Ctx); err != nil && r.life.Ctx.Err() == nil {
			r.life.Logger.Debug("cannot report closed files", "err", err)
			r.life.Sleep(retryPause)
		}
		if r.count() > 0 {
			r.wake.Wake()
		}
	}
}

// Flush sends the reports so far, as before an unmount. They are not worth a long wait for a leader that does not answer.
func (r *Reports) Flush(ctx context.Context) {
	if r.count() > 0 {
		brief, cancel := context.WithTimeout(ctx, flushWait)
		defer cancel()
		_ = r.send(brief) // Run tries again, if the client lives on
	}
}

// send sends the reports so far. No program waits for them, so they go past the queue of changes: there each would hold up
// the next fsync.
func (r *Reports) send(ctx context.Context) error {
	select {
	case r.sending <- struct{}{}:
		defer func() { <-r.sending }()
	case <-ctx.Done():
		return ctx.Err()
	}
	left := r.count()
	if err := r.changes.Await(ctx); err != nil { // the leader may not have the files yet
		return err
	}
	for ; left > 0; left -= batchMax {
		n := min(left, batchMax)
		if files := r.first(n); len(files) > 0 && !r.Unwanted.Load() {
			// After an error they go again. The bytes are committed, so the next session can report them as well.
			if _, err := r.link.Mutate(ctx, r.link.Current.Load(), &metapb.Mutation{Op: &metapb.Mutation_Closed{Closed: &metapb.Closed{Files: files}}}); err != nil {
				return err
			}
		}
		r.drop(n)
	}
	return nil
}

func (r *Reports) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.files)
}

// first returns those of the first n reports that are not withdrawn.
func (r *Reports) first(n int) []*metapb.Closed_File {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.files[:n]), func(f *metapb.Closed_File) bool { return r.due[dfs.Ino(f.Ino)] != f })
}

func (r *Reports) drop(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range r.files[:n] {
		if r.due[dfs.Ino(f.Ino)] == f {
			delete(r.due, dfs.Ino(f.Ino))
		}
	}
	r.files = slices.Delete(r.files, 0, n)
}
