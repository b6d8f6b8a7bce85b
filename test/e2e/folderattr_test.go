package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// spin calls fn over and over in some threads, until the test ends.
func spin(t *testing.T, threads int, fn func(thread int) error) {
	var stop atomic.Bool
	var wg sync.WaitGroup
	t.Cleanup(func() { stop.Store(true); wg.Wait() })
	for i := range threads {
		wg.Go(func() {
			for !stop.Load() {
				if err := fn(i); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
}

// secondLooks excuses a race of Linux. It marks attributes as valid before it has stored them, so a call in that
// microsecond gets the old ones: see docs/manual/guarantees.md. That happens less than once in 1,000 rounds.
type secondLooks struct{ left int }

func newSecondLooks(rounds int) *secondLooks { return &secondLooks{left: 1 + rounds/1000} }

// check runs a check of attributes that other threads ask for too. If it fails, it gets a second look while one is left.
func (s *secondLooks) check(look func() error) error {
	err := look()
	if err == nil || s.left == 0 {
		return err
	}
	s.left--
	return look()
}

// strangerMay returns an error unless a stranger's call is allowed or refused as wanted.
func strangerMay(allowed bool, call func() error) error {
	err := asStranger(call)
	if allowed && err != nil || !allowed && !errors.Is(err, unix.EACCES) {
		return fmt.Errorf("allowed is %v, and a stranger gets: %v", allowed, err)
	}
	return nil
}

// The reply to another thread's stat(2) may be older than a change of the folder, and reach the kernel after it.
func TestFolderShowsAChangeWhileThreadsLookAtIt(t *testing.T) {
	dir := folder(t)
	spin(t, 3, func(int) error {
		return unix.Statx(unix.AT_FDCWD, dir, unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, new(unix.Statx_t))
	})
	rounds := 500
	if *full {
		rounds = 5000
	}
	looks := newSecondLooks(rounds)
	for i := range rounds {
		must(t, os.Mkdir(filepath.Join(dir, fmt.Sprint(i)), 0o755))
		time.Sleep(time.Duration(i%4) * 100 * time.Microsecond) // a stat at once would overtake the old reply
		must(t, looks.check(func() error {
			var st unix.Stat_t
			if must(t, unix.Stat(dir, &st)); int(st.Nlink) != i+3 {
				return fmt.Errorf("a folder with %d subfolders has %d links", i+1, st.Nlink)
			}
			return nil
		}))
	}
}

func TestChmodCountsWhileThreadsChangeTheFolder(t *testing.T) {
	there := folder(t)
	here := filepath.Join(shared.get(t).mount(t).dir, t.Name())
	spin(t, 3, func(thread int) error {
		path := filepath.Join(there, fmt.Sprint(thread))
		return errors.Join(os.Mkdir(path, 0o755), unix.Rmdir(path))
	})
	rounds := 20
	if *full {
		rounds = 1000
	}
	looks := newSecondLooks(rounds)
	for i := range rounds {
		mode := []os.FileMode{0o700, 0o755}[i%2]
		must(t, os.Chmod(here, mode))
		err := looks.check(func() error {
			return strangerMay(mode == 0o755, func() error { return unix.Access(there, unix.R_OK) })
		})
		if err != nil {
			t.Fatalf("round %d: a folder with mode %v: %v", i, mode, err)
		}
	}
}
