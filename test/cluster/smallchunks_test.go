package cluster

import (
	"fmt"
	"testing"
	"time"

	"dfs/internal/virtualtime"
	"dfs/meta"
)

// shortSessions has each of some sessions write a small file, and waits for one look. It returns how many chunks are left.
func shortSessions(t *testing.T, level uint32, sessions int) uint64 {
	const look = time.Minute
	c := Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true, Level: level, ReclaimEvery: look, DropWait: time.Second})
	for i := range sessions {
		u := user{t, "writer", c.dialNow()}
		u.writeFile(fmt.Sprint("/f", i), content(uint64(i), 100))
		if i == 1 {
			c.snapshot("early")
			u.writeFile("/f0", content(1000, 100))
		}
		c.ok(u.fs.Close())
	}
	time.Sleep(2 * look)
	st, err := c.Status()
	c.ok(err)
	if n := c.fragments(); n != 3*st.Chunks {
		t.Errorf("%d fragments of %d chunks", n, st.Chunks)
	}
	u := user{t, "reader", c.Client()}
	u.reads("/.snapshots/early/f0", content(0, 100))
	u.reads("/f0", content(1000, 100))
	for i := 1; i < sessions; i++ {
		u.reads(fmt.Sprint("/f", i), content(uint64(i), 100))
	}
	return st.Chunks
}

func TestShortSessionsLeaveFewChunks(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		level    uint32
		sessions int
		left     uint64
	}{
		{meta.Level, 8, 8}, // too few for a look
		{meta.Level, 80, 1},
		{meta.ExactLevel - 1, 40, 2}, // the old extent stays where it is
	} {
		t.Run(fmt.Sprintf("%d at level %d", x.sessions, x.level), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				if left := shortSessions(t, x.level, x.sessions); left != x.left {
					t.Errorf("%d chunks are left, want %d", left, x.left)
				}
			})
		})
	}
}
