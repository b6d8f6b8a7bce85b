package lease

import (
	"slices"
	"testing"
	"time"

	"dfs"
	"dfs/client/internal/lifecycle"
	"dfs/proto/metapb"
)

// unobserved is a client without heuristics.
type unobserved struct{}

func (unobserved) Contested(dfs.Ino, bool) {}
func (unobserved) Used(dfs.Ino)            {}
func (unobserved) Found(_, _ dfs.Ino)      {}
func (unobserved) Resumed(dfs.Ino)         {}

// loneTable returns a table without other parts, whose clock stands at 0.
func loneTable() *Table {
	nothing := func() {}
	l := NewTable(&lifecycle.Life{Clock: func() int64 { return 0 }}, Events{
		Used: nothing, Revoked: nothing, Detaching: nothing, Detached: nothing, AllEnded: nothing, Ending: func(*Entry) {},
		HasNames: func(dfs.Ino) bool { return false }, ExtentBytes: func() int64 { return 0 },
	}, unobserved{})
	l.Metadata.Store(1 << 20)
	return l
}

func forgetNothing([]dfs.Ino) {}

// A hypervisor that pauses a virtual machine stops its clocks, too. By them the client's leases are
// valid afterwards, though the leader has ended the session long ago.
func TestRevokedLeasesAreNotUsed(t *testing.T) {
	const term, ino = 3, dfs.Ino(7)
	l, beats := loneTable(), 0
	l.on.Revoked = func() { beats++ }
	none := []*metapb.Lease{{}}
	before := l.RequestTime() // requested before the client has attached, and replied to after that
	attach := func() {
		t.Helper()
		l.Attach(term, int64(5*time.Second), l.RequestTime(), nil, forgetNothing)
		l.CacheLeases(l.RequestTime(), []*metapb.Lease{{Ino: uint64(ino), Serial: term<<termShift + 1}})
		if !l.Leased(ino) {
			t.Fatal("the client has no lease")
		}
	}
	attach()
	l.CacheLeases(before, none)
	if !l.Leased(ino) {
		t.Error("an answer of before the client has come to the leader ends its leases")
	}

	l.CacheLeases(l.RequestTime(), none)
	if l.Leased(ino) {
		t.Error("the client answers from memory although the leader has said that it has no leases")
	}
	if beats == 0 {
		t.Error("no heartbeat is sent to find out what has become of the session")
	}
	l.Renew(term, int64(5*time.Second)) // by a heartbeat whose reply is from before the pause
	if l.Leased(ino) || l.AttachedTo(term) {
		t.Error("an answer of before the pause makes the leases good again")
	}
	attach()
}

func TestUnusedLeasesAreThoseWithoutARecentUse(t *testing.T) {
	l := loneTable()
	l.Attach(1, 1, l.RequestTime(), nil, forgetNothing)
	l.CacheLeases(l.RequestTime(), []*metapb.Lease{{Ino: 7, Serial: 1}, {Ino: 8, Serial: 2}})
	for range unusedBeats + 1 {
		if unused := l.Unused(); len(unused) > 0 {
			t.Fatalf("%v are unused too early", unused)
		}
		l.Attr(7)
		l.Renew(1, 1)
	}
	if unused := l.Unused(); !slices.Equal(unused, []dfs.Ino{8}) {
		t.Errorf("unused: %v", unused)
	}
}

// A change was made under leases that are lost before the reply. The inodes that are cached by
// then, under new leases, do not count it.
func TestChangeUnderLostLeasesIsNotCounted(t *testing.T) {
	l := loneTable()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addLocked(7)
	c := l.CountQueued([]dfs.Ino{7}, true)
	now := l.addLocked(7)
	if still := l.UncountQueued(c, true); len(still) != 0 || now.Queued != 0 || now.QueuedCommits != 0 {
		t.Errorf("%d inodes, %d changes and %d commits pending, want none", len(still), now.Queued, now.QueuedCommits)
	}
	c = l.CountQueued([]dfs.Ino{7}, false)
	if now.Queued != 1 {
		t.Errorf("%d changes pending, want 1", now.Queued)
	}
	if still := l.UncountQueued(c, false); len(still) != 1 || now.Queued != 0 {
		t.Errorf("%d inodes, %d changes pending, want 1 and none", len(still), now.Queued)
	}
}

func TestRequestsWaitForTheirQueuedChangesOnly(t *testing.T) {
	const folder, changed, unchanged = dfs.Ino(1), dfs.Ino(2), dfs.Ino(3)
	l := loneTable()
	l.mu.Lock()
	dir := l.addLocked(folder)
	dir.Cached, dir.Attr = true, dfs.Attr{Ino: folder, Mode: dfs.TypeDir, Size: 100}
	l.SetName(dir, "changed", changed)
	l.SetName(dir, "unchanged", unchanged)
	l.SetName(dir, "removed", 0)
	l.addLocked(unchanged)
	l.addLocked(changed).Queued, dir.Queued = 1, 1
	l.mu.Unlock()
	for _, c := range []struct {
		name  string
		about Subject
		want  bool
	}{
		{"an inode with a queued change", Subject{Ino: changed}, true},
		{"an inode without", Subject{Ino: unchanged}, false},
		{"an inode that is not cached", Subject{Ino: 9}, false},
		{"the name of an inode with a queued change", Subject{Ino: folder, Name: "changed"}, true},
		{"the name of an inode without", Subject{Ino: folder, Name: "unchanged"}, false},
		{"a name that may have been removed", Subject{Ino: folder, Name: "removed"}, true},
		{"a name that is not cached", Subject{Ino: folder, Name: "other"}, false},
		{"the parent of a folder", Subject{Ino: folder, Name: ".."}, true},
		{"numbers with a queued change", Subject{Ino: 0, End: unchanged}, true},
		{"numbers that end before it", Subject{Ino: 0, End: folder}, false},
		{"numbers behind it", Subject{Ino: unchanged, End: 9}, false},
		{"anything", Anything, true},
	} {
		if got := l.HasQueued(c.about); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestRecallThatOvertakesTheAttachWaitsForTheRestOfAWrite(t *testing.T) {
	for _, writing := range []bool{true, false} {
		l := loneTable()
		granted := func(term uint64) []*metapb.Lease {
			return []*metapb.Lease{{Ino: 7, Serial: term<<termShift + 1, Exclusive: true}}
		}
		l.Attach(1, 1, l.RequestTime(), nil, forgetNothing)
		l.CacheLeases(l.RequestTime(), granted(1))
		l.Detach()
		at := l.RequestTime()
		l.mu.Lock()
		n := l.BeginRecall(7, granted(2)[0].Serial)
		if writing {
			n.Parts = AwaitParts(nil, func() bool { return true })
		}
		l.mu.Unlock()
		if l.Attach(2, 1, at, granted(2), forgetNothing); l.StillHeld(n) != writing || l.Exclusive(7) {
			t.Errorf("between two parts: %v, held: %v, usable for new changes: %v", writing, l.StillHeld(n), l.Exclusive(7))
		}
	}
}
