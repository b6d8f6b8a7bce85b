package view

import (
	"testing"
	"time"

	"dfs"
)

const ino = 7

func leased(*dfs.Attr) time.Duration { return time.Second }

// by returns a request that began just after all that came before.
func by(table *Table, thread uint32) Request {
	return Request{Thread: thread, Began: epoch.Add(table.stripe(ino).of[ino].quiet + 1)}
}

func TestNewRightsAreInDoubtUntilAThreadHasTakenAnUndisturbedReply(t *testing.T) {
	table, a := &Table{}, &dfs.Attr{Ino: ino, Mode: 0o644}
	sent := 0
	recall := func() { table.Invalidate(ino, func() bool { sent++; return true }) }
	tell := func(what string, kept bool, threads ...uint32) {
		t.Helper()
		for _, thread := range threads {
			if keep := table.Tell(a, by(table, thread), leased); keep > 0 != kept {
				t.Errorf("%s: the kernel keeps the reply to thread %d for %v", what, thread, keep)
			}
		}
	}
	table.Tell(a, Request{Certain: true}, leased)
	recall()
	a.Mode = 0o600
	tell("requests that may be older than the recall", false, 1, 2, 3)
	if recall(); sent != 1 {
		t.Errorf("%d invalidations, though the kernel has kept nothing since the first", sent)
	}
	tell("a clean reply", false, 1)
	table.Hold(ino)
	if recall(); sent != 2 {
		t.Error("a cached ACL stays")
	}
	tell("after another disturbance", false, 1, 1, 2)
	tell("the thread is back", true, 1, 2)
	a.UID = 1
	table.Write(ino, 1, func() uint64 { return 0 })
	tell("beside a write", true, 1, 1, 1)
	if _, trust := table.Of(ino, by(table, 1)); trust != Changed {
		t.Error("the doubt has ended, though the write may go on")
	}
}

func TestDisturbedReadMayNotShortenAFile(t *testing.T) {
	table := &Table{}
	table.Tell(&dfs.Attr{Ino: ino, Size: 100}, Request{Certain: true}, leased)
	table.Disturb(ino, func() {})
	for i, read := range []struct {
		end            uint64
		takes, shrinks bool
	}{{100, true, false}, {10, false, false}, {10, true, true}, {10, true, false}} {
		if takes, shrinks := table.TakesEnd(ino, by(table, 1), ShortRead{End: read.end, Size: read.end}); takes != read.takes || shrinks != read.shrinks {
			t.Errorf("read %d: takes %v, shrinks %v", i, takes, shrinks)
		}
	}
}

func TestReadBehindTheEndDisturbsTheReadOfTheEnd(t *testing.T) {
	table := &Table{}
	table.Inherit(ino) // with a size that nobody knows
	late := by(table, 1)
	late.Began = late.Began.Add(2 * queued)
	if takes, shrinks := table.TakesEnd(ino, late, ShortRead{End: 8192, Size: 5000, LastPage: 8192}); !takes || !shrinks {
		t.Errorf("the read behind the end: takes %v, shrinks %v", takes, shrinks)
	}
	for _, repeated := range []bool{false, true} {
		if takes, _ := table.TakesEnd(ino, by(table, 1), ShortRead{End: 5000, Size: 5000, LastPage: 4096}); takes != repeated {
			t.Errorf("the read of the end, repeated %v: takes %v", repeated, takes)
		}
	}
}

func TestDoubtEndsSoonAfterItsWitnessHasGone(t *testing.T) {
	for replies := range 3 {
		table, a := &Table{}, &dfs.Attr{Ino: ino, Mode: 0o755}
		table.Mounted(ino)
		table.Disturb(ino, func() {})
		for range replies {
			table.Tell(a, by(table, 1), leased)
		}
		for n := 0; table.Tell(a, by(table, 2), leased) == 0; n++ {
			if n > missedMax+2 {
				t.Fatalf("after %d replies to a thread that has ended, the kernel may still cache nothing", replies)
			}
		}
	}
}

func TestReadOfAThreadThatWasAnsweredSinceTheDisturbanceIsNotRefused(t *testing.T) {
	table := &Table{}
	table.Tell(&dfs.Attr{Ino: ino, Size: 100}, Request{Certain: true}, leased)
	table.Disturb(ino, func() {})
	table.Tell(&dfs.Attr{Ino: ino, Size: 10}, by(table, 2), leased) // another thread polls
	time.Sleep(time.Microsecond)
	table.Answered(1, time.Now())
	if takes, _ := table.TakesEnd(ino, Request{Thread: 1, Began: time.Now()}, ShortRead{End: 10, Size: 10}); !takes {
		t.Error("it is refused")
	}
}
