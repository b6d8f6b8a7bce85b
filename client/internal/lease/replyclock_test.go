package lease

import (
	"testing"

	"dfs"
)

func TestReplyClockFindsStaleReplies(t *testing.T) {
	const ino, other = dfs.Ino(7), dfs.Ino(8)
	for _, c := range []struct {
		name                      string
		event                     func(c *replyClock)
		stale, changed, committed bool
	}{
		{"nothing happens", func(*replyClock) {}, false, false, false},
		{"this client changes the inode", func(c *replyClock) { c.changed(ino) }, false, true, false},
		{"the lease is recalled", func(c *replyClock) { c.recalled(ino, 1) }, true, true, false},
		{"bytes are committed", func(c *replyClock) { c.committed(ino) }, false, false, true},
		{"something happens to another inode", func(c *replyClock) { c.recalled(other, 1) }, false, false, false},
		{"the client leaves the leader", func(c *replyClock) { c.restart() }, true, true, true},
		{"there are too many events to remember", func(c *replyClock) {
			for i := range dfs.Ino(eventsMax + 1) {
				c.changed(other + i)
			}
		}, true, true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			clock := &replyClock{events: map[dfs.Ino]inodeEvents{}}
			before := clock.next()
			c.event(clock)
			after := clock.next()
			if stale, changed, committed := clock.stale(ino, before), clock.changedSince(ino, before), clock.committedSince(ino, before); stale != c.stale || changed != c.changed || committed != c.committed {
				t.Errorf("a request from before: stale %v, changed %v, committed %v; want %v, %v, %v", stale, changed, committed, c.stale, c.changed, c.committed)
			}
			if clock.stale(ino, after) || clock.changedSince(ino, after) || clock.committedSince(ino, after) {
				t.Error("the event overtakes a request from after it")
			}
			if len(clock.events) > eventsMax {
				t.Errorf("%d events are remembered", len(clock.events))
			}
		})
	}
}

// A writer that waits for its turn loses its shared lease meanwhile. If it dropped the grant for that, the recall of
// the dropped grant would overtake its next request, and so on.
func TestRecallOfAnOlderLeaseLeavesAGrantValid(t *testing.T) {
	const ino = dfs.Ino(7)
	clock := &replyClock{events: map[dfs.Ino]inodeEvents{}}
	asked := clock.next()
	clock.recalled(ino, 5)
	for serial, want := range map[uint64]bool{4: true, 5: true, 6: false} {
		if stale := clock.stale(ino, clock.grantTime(ino, serial, asked)); stale != want {
			t.Errorf("grant %d after the recall of 5: stale %v, want %v", serial, stale, want)
		}
	}
	clock.restart()
	if !clock.stale(ino, clock.grantTime(ino, 6, asked)) {
		t.Error("a grant of the last leader counts")
	}
}
