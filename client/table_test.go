package client

import (
	"slices"
	"testing"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// unobserved is a client without heuristics.
type unobserved struct{}

func (unobserved) Contested(dfs.Ino, bool) {}
func (unobserved) Used(dfs.Ino)            {}
func (unobserved) Found(_, _ dfs.Ino)      {}
func (unobserved) Resumed(dfs.Ino)         {}

// loneTable returns a table without other parts, whose clock stands at 0.
func loneTable() *leases {
	nothing := func() {}
	l := newLeases(&life{clock: func() int64 { return 0 }}, leaseEvents{
		used: nothing, revoked: nothing, detaching: nothing, detached: nothing, allEnded: nothing, ending: func(*cachedInode) {},
		hasNames: func(dfs.Ino) bool { return false }, extentBytes: func() int64 { return 0 },
	}, unobserved{})
	l.metadata.Store(1 << 20)
	return l
}

func forgetNothing([]dfs.Ino) {}

// A hypervisor that pauses a virtual machine stops its clocks, too. By them the client's leases are
// valid afterwards, though the leader has ended the session long ago.
func TestRevokedLeasesAreNotUsed(t *testing.T) {
	const term, ino = 3, dfs.Ino(7)
	l, beats := loneTable(), 0
	l.on.revoked = func() { beats++ }
	none := []*metapb.Lease{{}}
	before := l.requestTime() // requested before the client has attached, and replied to after that
	attach := func() {
		t.Helper()
		l.attach(term, int64(5*time.Second), l.requestTime(), nil, forgetNothing)
		l.cacheLeases(l.requestTime(), []*metapb.Lease{{Ino: uint64(ino), Serial: term<<termShift + 1}})
		if !l.leased(ino) {
			t.Fatal("the client has no lease")
		}
	}
	attach()
	l.cacheLeases(before, none)
	if !l.leased(ino) {
		t.Error("an answer of before the client has come to the leader ends its leases")
	}

	l.cacheLeases(l.requestTime(), none)
	if l.leased(ino) {
		t.Error("the client answers from memory although the leader has said that it has no leases")
	}
	if beats == 0 {
		t.Error("no heartbeat is sent to find out what has become of the session")
	}
	l.renew(term, int64(5*time.Second)) // by a heartbeat whose reply is from before the pause
	if l.leased(ino) || l.attachedTo(term) {
		t.Error("an answer of before the pause makes the leases good again")
	}
	attach()
}

func TestUnusedLeasesAreThoseWithoutARecentUse(t *testing.T) {
	l := loneTable()
	l.attach(1, 1, l.requestTime(), nil, forgetNothing)
	l.cacheLeases(l.requestTime(), []*metapb.Lease{{Ino: 7, Serial: 1}, {Ino: 8, Serial: 2}})
	for range unusedBeats + 1 {
		if unused := l.unused(); len(unused) > 0 {
			t.Fatalf("%v are unused too early", unused)
		}
		l.attr(7)
		l.renew(1, 1)
	}
	if unused := l.unused(); !slices.Equal(unused, []dfs.Ino{8}) {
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
	c := l.countQueued([]dfs.Ino{7}, true)
	now := l.addLocked(7)
	if still := l.uncountQueued(c, true); len(still) != 0 || now.queued != 0 || now.queuedCommits != 0 {
		t.Errorf("%d inodes, %d changes and %d commits pending, want none", len(still), now.queued, now.queuedCommits)
	}
	c = l.countQueued([]dfs.Ino{7}, false)
	if now.queued != 1 {
		t.Errorf("%d changes pending, want 1", now.queued)
	}
	if still := l.uncountQueued(c, false); len(still) != 1 || now.queued != 0 {
		t.Errorf("%d inodes, %d changes pending, want 1 and none", len(still), now.queued)
	}
}

func TestRequestsWaitForTheirQueuedChangesOnly(t *testing.T) {
	const folder, changed, unchanged = dfs.Ino(1), dfs.Ino(2), dfs.Ino(3)
	l := loneTable()
	l.mu.Lock()
	dir := l.addLocked(folder)
	dir.cached, dir.attr = true, dfs.Attr{Ino: folder, Mode: dfs.TypeDir, Size: 100}
	l.setName(dir, "changed", changed)
	l.setName(dir, "unchanged", unchanged)
	l.setName(dir, "removed", 0)
	l.addLocked(unchanged)
	l.addLocked(changed).queued, dir.queued = 1, 1
	l.mu.Unlock()
	for _, c := range []struct {
		name  string
		about subject
		want  bool
	}{
		{"an inode with a queued change", subject{ino: changed}, true},
		{"an inode without", subject{ino: unchanged}, false},
		{"an inode that is not cached", subject{ino: 9}, false},
		{"the name of an inode with a queued change", subject{ino: folder, name: "changed"}, true},
		{"the name of an inode without", subject{ino: folder, name: "unchanged"}, false},
		{"a name that may have been removed", subject{ino: folder, name: "removed"}, true},
		{"a name that is not cached", subject{ino: folder, name: "other"}, false},
		{"the parent of a folder", subject{ino: folder, name: ".."}, true},
		{"anything", anything, true},
	} {
		if got := l.hasQueued(c.about); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
