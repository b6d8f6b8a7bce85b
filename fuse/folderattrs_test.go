package fuse

import (
	"testing"
	"time"

	"dfs"
	"dfs/internal/virtualtime"
)

func TestChangeDiscardsRepliesToOtherThreadsButNoNewPermissions(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var f folderAttrs
		a := &dfs.Attr{Ino: 7, Mode: dfs.TypeDir | 0o755}
		valid := func(*dfs.Attr) time.Duration { return time.Second }
		check := func(what string, kept, discarded bool, threads ...uint32) {
			t.Helper()
			for _, thread := range threads {
				if got := f.noteReply(a, thread, false, valid); got > 0 != kept {
					t.Errorf("%s: the kernel keeps the reply for %v", what, got)
				}
			}
			got := false
			if f.outdate(a.Ino, 1, func() { got = true }); got != discarded {
				t.Errorf("%s: discarded: %v", what, got)
			}
		}
		f.noteReply(a, 0, true, valid)
		check("the changing thread", true, false, 1)
		check("another thread", true, true, 2)
		check("both", true, true, 2, 1)
		a.Mode = dfs.TypeDir | 0o700
		check("new permissions", false, false, 2, 3)
		time.Sleep(2 * answerGrace)
		check("later", true, true, 2)
	})
}
