package store

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// troubles handles failures of the disk that Pebble does not handle well. Pebble retries a failed flush or
// compaction at once and for ever. It ends the process when it cannot write its list of tables. It reads damaged
// tables again and again.
//
// So a write waits here until the disk has space, any other failure is delayed, and the store's owner learns of
// damage. While the store is being closed, nothing waits. The log gets a line from time to time.
type troubles struct {
	dir    string
	logger *slog.Logger

	ending  chan struct{} // closed by end: the store is being closed, and nothing waits any more
	end     func()
	gaveUp  chan struct{} // closed by giveUp after the next failure: unwritten rows stay unwritten
	giveUp  func()
	damaged chan error            // has space for one error
	met     atomic.Pointer[error] // see Store.Damage

	mu    sync.Mutex
	said  time.Time
	since int // failures that are not in the log
}

const (
	troublePause = time.Second
	endingPause  = 20 * time.Millisecond // Pebble retries until it is closed
	troubleSaid  = 10 * time.Second
)

func newTroubles(dir string, logger *slog.Logger) *troubles {
	ending, gaveUp := make(chan struct{}), make(chan struct{})
	return &troubles{
		dir: dir, logger: logger, damaged: make(chan error, 1),
		ending: ending, end: sync.OnceFunc(func() { close(ending) }),
		gaveUp: gaveUp, giveUp: sync.OnceFunc(func() { close(gaveUp) }),
	}
}

// refused is an error that Pebble has waited for already.
type refused struct{ error }

func (r refused) Unwrap() error { return r.error }

// try runs fn, which needs space, until there is some.
func (t *troubles) try(fn func() error) error {
	for {
		err := fn()
		if err == nil {
			return nil
		}
		if full := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT); !t.hold(err) || !full {
			return refused{err}
		}
	}
}

// once runs fn, which must not be retried after a failure. An example is a sync: the kernel has already discarded
// the unwritten bytes.
func (t *troubles) once(fn func() error) error {
	err := fn()
	if err == nil {
		return nil
	}
	t.hold(err)
	return refused{err}
}

// hold logs a failure, and waits a little. It returns false when the store is being closed.
func (t *troubles) hold(err error) bool {
	t.mu.Lock()
	if now := time.Now(); t.said.IsZero() || now.Sub(t.said) >= troubleSaid {
		t.logger.Error("the metadata cannot be written to its disk: free space there, or replace the disk; the master retries", "dir", t.dir, "err", err, "more", t.since)
		t.said, t.since = now, 0
	} else {
		t.since++
	}
	t.mu.Unlock()
	select {
	case <-t.ending:
		t.giveUp()
		time.Sleep(endingPause)
		return false
	default:
	}
	select {
	case <-time.After(troublePause):
		return true
	case <-t.ending:
		return false
	}
}

// hear gets Pebble's errors in the background. Pebble holds its lock meanwhile.
func (t *troubles) hear(err error) {
	if r := (refused{}); errors.As(err, &r) {
		return
	}
	if pebble.IsCorruptionError(err) || errors.Is(err, syscall.EIO) {
		select {
		case t.damaged <- AsDamage(err):
		default: // the first one is enough
		}
	}
	t.logger.Debug("pebble failed in the background", "dir", t.dir, "err", err)
	// Pebble retries at once. The thread sleeps, not the goroutine, because virtual time stands still while another
	// goroutine waits for a lock.
	pause := syscall.NsecToTimespec(int64(endingPause))
	_ = syscall.Nanosleep(&pause, nil)
}
