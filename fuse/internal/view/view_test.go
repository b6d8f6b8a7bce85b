package view

import (
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/internal/base/virtualtime"
)

const ino = 7

func leased(*dfs.Attr) time.Duration { return time.Second }

// by returns a request that began just after all that came before.
func by(thread uint32) Request {
	time.Sleep(time.Microsecond)
	return Request{Thread: thread, Began: time.Now()}
}

// ask answers a thread's request for attributes, and reports whether the kernel may keep them.
func ask(table *Table, a *dfs.Attr, thread uint32) (kept bool) {
	kept = table.Tell(a, by(thread), leased) > 0
	table.Answered(thread, time.Now())
	return kept
}

// inBubble runs a test with a clock that only the test moves.
func inBubble(t *testing.T, test func(*testing.T)) {
	defer func(real time.Time) { epoch = real }(epoch)
	virtualtime.Test(t, func(t *testing.T) {
		epoch = time.Now().Add(-time.Hour)
		test(t)
	})
}

func TestNewRightsAreInDoubtUntilAThreadHasTakenAnUndisturbedReply(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		table, a := &Table{}, &dfs.Attr{Ino: ino, Mode: 0o644}
		sent := 0
		recall := func() { table.Invalidate(ino, func() bool { sent++; return true }) }
		tell := func(what string, kept bool, threads ...uint32) {
			t.Helper()
			for _, thread := range threads {
				if ask(table, a, thread) != kept {
					t.Errorf("%s: the kernel keeps the reply to thread %d: %v", what, thread, !kept)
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
		if _, trust := table.Of(ino, by(1)); trust != Changed {
			t.Error("the doubt has ended, though the write may go on")
		}
	})
}

func TestDisturbedReadMayNotShortenAFile(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		table := &Table{}
		table.Tell(&dfs.Attr{Ino: ino, Size: 100}, Request{Certain: true}, leased)
		table.Disturb(ino, func() {})
		for i, read := range []struct {
			end            uint64
			takes, shrinks bool
		}{{100, true, false}, {10, false, false}, {10, true, true}, {10, true, false}} {
			if takes, shrinks := table.TakesEnd(ino, by(1), ShortRead{End: read.end, Size: read.end}); takes != read.takes || shrinks != read.shrinks {
				t.Errorf("read %d: takes %v, shrinks %v", i, takes, shrinks)
			}
		}
	})
}

func TestReadBehindTheEndDisturbsTheReadOfTheEnd(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		table := &Table{}
		table.Inherit(ino) // with a size that nobody knows
		late := by(1)
		late.Began = late.Began.Add(2 * queued)
		if takes, shrinks := table.TakesEnd(ino, late, ShortRead{End: 8192, Size: 5000, LastPage: 8192}); !takes || !shrinks {
			t.Errorf("the read behind the end: takes %v, shrinks %v", takes, shrinks)
		}
		for _, repeated := range []bool{false, true} {
			if takes, _ := table.TakesEnd(ino, by(1), ShortRead{End: 5000, Size: 5000, LastPage: 4096}); takes != repeated {
				t.Errorf("the read of the end, repeated %v: takes %v", repeated, takes)
			}
		}
	})
}

func TestDoubtEndsSoonAfterItsWitnessHasGone(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for replies := range 3 {
			table, a := &Table{}, &dfs.Attr{Ino: ino, Mode: 0o755}
			table.Mounted(ino)
			table.Disturb(ino, func() {})
			for range replies {
				ask(table, a, 1)
			}
			for n := 0; !ask(table, a, 2); n++ {
				if n > 1 {
					t.Fatalf("after %d replies to a thread that has ended, the kernel may still cache nothing", replies)
				}
			}
		}
	})
}

func TestReadOfAThreadThatWasAnsweredSinceTheDisturbanceIsNotRefused(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		table := &Table{}
		table.Tell(&dfs.Attr{Ino: ino, Size: 100}, Request{Certain: true}, leased)
		table.Disturb(ino, func() {})
		table.Tell(&dfs.Attr{Ino: ino, Size: 10}, by(2), leased) // another thread polls
		time.Sleep(time.Microsecond)
		table.Answered(1, time.Now())
		if takes, _ := table.TakesEnd(ino, Request{Thread: 1, Began: time.Now()}, ShortRead{End: 10, Size: 10}); !takes {
			t.Error("it is refused")
		}
	})
}

func TestSmallerSizeIsInDoubtUntilAThreadHasTakenIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		table, a := &Table{}, &dfs.Attr{Ino: ino, Size: 100}
		table.Tell(a, Request{Certain: true}, leased)
		table.Disturb(ino, func() {})
		a.Size = 10
		for i, kept := range []bool{false, false, true} {
			if ask(table, a, 1) != kept {
				t.Errorf("the kernel keeps reply %d: %v", i, !kept)
			}
		}
		table.Disturb(ino, func() {})
		if takes, _ := table.TakesEnd(ino, by(2), ShortRead{End: 10, Size: 10}); !takes {
			t.Error("a disturbed read is refused, though the kernel has the size")
		}
	})
}

func TestOnlyZerosBehindACutLookCleared(t *testing.T) {
	for _, write := range []struct {
		off     uint64
		data    string
		cleared bool
	}{{50, "\x00\x00", true}, {49, "x\x00", true}, {50, "\x00x", false}, {48, "\x00\x00", false}, {99, "\x00\x00", false}} {
		if got := (Cut{From: 100, To: 50}).Clears(write.off, []byte(write.data)); got != write.cleared {
			t.Errorf("%q at %d looks cleared: %v", write.data, write.off, got)
		}
	}
}

func TestNoReplyIsHiddenAfterAnotherMountsTruncation(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for _, size := range []uint64{100, 10} {
			table := &Table{}
			table.Tell(&dfs.Attr{Ino: ino, Size: 100}, Request{Certain: true}, leased)
			table.TakesEnd(ino, by(2), ShortRead{End: size, Size: size})
			table.Write(ino, 1, func() uint64 { return size + 1 })
			if hidden := table.Growing(ino, 2); hidden != (size == 100) {
				t.Errorf("after an end at %d, replies are hidden: %v", size, hidden)
			}
		}
	})
}

func TestShortReadDoesNotEndTheGuardOfWrites(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		table, a := &Table{}, &dfs.Attr{Ino: ino, Size: 9000}
		table.Tell(a, Request{Certain: true}, leased)
		table.TakesEnd(ino, by(2), ShortRead{End: 50, Size: 50}) // the kernel may have discarded this end
		for a.Size = 50; a.Size < 53; a.Size++ {
			ask(table, a, 2)
			if cut, pending := table.UnguardedCut(ino); !pending || cut != (Cut{9000, a.Size}) || !table.BeginWriteCall(ino, 1) {
				t.Fatalf("the kernel may clear a write at %d unnoticed: %v, pending %v", a.Size, cut, pending)
			}
			table.Write(ino, 1, func() uint64 { return a.Size + 1 })
		}
		time.Sleep(2 * transit)
		ask(table, a, 2)
		ask(table, a, 2)
		table.Write(ino, 1, func() uint64 { return a.Size })
		if ask(table, a, 2); table.BeginWriteCall(ino, 1) {
			t.Error("writes still wait, though the kernel has taken the size")
		}
	})
}

// A folder's size is its number of names. A doubt about it would cost each unlink one more request.
func TestOnlyAFileIsInDoubtWhenItShrinks(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for mode, kept := range map[uint32]bool{syscall.S_IFDIR: true, syscall.S_IFREG: false} {
			table, a := &Table{}, &dfs.Attr{Ino: ino, Mode: mode | 0o755, Size: 3}
			table.Tell(a, Request{Certain: true}, leased)
			if a.Size--; ask(table, a, 1) != kept {
				t.Errorf("mode %o: the kernel keeps the reply with the smaller size: %v", mode, !kept)
			}
			if a.Size, a.Mode = 1, mode|0o700; ask(table, a, 1) {
				t.Errorf("mode %o: the kernel keeps the first reply with new rights", mode)
			}
		}
	})
}

func TestOnlyWhatTheKernelMayStillUseIsInvalidated(t *testing.T) {
	for name, c := range map[string]struct {
		pause     time.Duration
		acl, want bool
	}{
		"valid attributes":       {0, false, true},
		"a reply that came late": {takenWithin, false, true},
		"attributes of long ago": {time.Minute, false, false},
		"an ACL of long ago":     {time.Hour, true, true},
	} {
		inBubble(t, func(t *testing.T) {
			table, sent := &Table{}, false
			if table.Tell(&dfs.Attr{Ino: ino, Size: 5}, Request{Certain: true}, leased); c.acl {
				table.Hold(ino)
			}
			if s := table.stripe(ino); len(s.full) > 0 {
				t.Errorf("%s: a file that was only looked up has a full view", name)
			}
			time.Sleep(c.pause)
			if table.Invalidate(ino, func() bool { sent = true; return true }); sent != c.want {
				t.Errorf("%s: invalidated: %v", name, sent)
			}
		})
	}
}
