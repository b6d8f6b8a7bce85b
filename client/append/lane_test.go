package append

import (
	"testing"

	"dfs"
)

func TestLaneWithoutDisksOfItsOwnOpensOnlyIfNoneIsFree(t *testing.T) {
	a := &Appender{}
	a.mu.Lock()
	defer a.mu.Unlock()
	q := &layoutQueue{layout: dfs.DefaultLayout}
	s, left := &stream{lane: a.addLaneLocked(q)}, a.addLaneLocked(q)
	left.bytes = dfs.RecordBytes
	if a.switchLocked(s, lanesMax, func(l *lane) bool { return l == left }); s.lane != left {
		t.Error("the stream does not take the lane that another one has just left")
	}
	if a.switchLocked(s, lanesMax, func(*lane) bool { return false }); len(q.lanes) != 3 || s.lane != q.lanes[2] {
		t.Errorf("%d lanes, want the stream in a third one", len(q.lanes))
	}
}
