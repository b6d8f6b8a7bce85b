package cluster

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"dfs/client/files"
	"dfs/internal/disk"
)

// Without convoys, the callers would go in three groups, and each PUT would wait for a third sync.
func TestSmallPutsGoInTwoConvoys(t *testing.T) {
	withBucket(t, func(t *testing.T, c *Cluster, g gateway, _ *files.FS) {
		const callers, rounds = 8, 50
		c.ok(g.put("first", "x"))
		slow := disk.Rule{Op: disk.OpSync, Path: "*", Delay: time.Millisecond}
		for _, s := range c.chunks {
			defer s.fs.(*disk.Mem).Fail(slow)()
		}
		for _, m := range c.masters {
			defer m.fs.(*disk.Mem).Fail(slow)()
		}
		var wg sync.WaitGroup
		for i := range callers {
			wg.Go(func() {
				for n := range rounds {
					time.Sleep(time.Duration(i+1) * 30 * time.Microsecond)
					if err := g.put(fmt.Sprint(i), fmt.Sprint(i, n)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		if st := g.store.Stats(); max(st.Records, st.Commits) > rounds*5/2 {
			t.Errorf("%d rounds took %d records and %d commits", rounds, st.Records, st.Commits)
		}
		for i := range callers {
			g.has(fmt.Sprint(i), fmt.Sprint(i, rounds-1))
		}
	})
}
