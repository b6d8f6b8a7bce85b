package kernel

import (
	"testing"

	"dfs"
)

func TestWalkAvoidsOnlyFoldersThatKeepChanging(t *testing.T) {
	var w walk
	for _, c := range []struct {
		ctime int64
		walks bool
	}{{10, true}, {20, true}, {21, false}, {22, false}, {30, true}} {
		for n := range 2 * walkNames {
			if got := w.step(0, dfs.RootIno, dfs.Time{Sec: c.ctime}); got != (c.walks && n >= walkNames) {
				t.Fatalf("name %d after the change at %d s is part of a walk: %v", n, c.ctime, got)
			}
		}
	}
}
