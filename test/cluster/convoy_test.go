package cluster

import (
	"cmp"
	"fmt"
	"sync"
	"testing"
	"time"

	"dfs/client/files"
	"dfs/internal/disk"
	"dfs/object"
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

func TestPutsThatWaitForADeadMountLeaveTheirConvoys(t *testing.T) {
	withBucket(t, func(t *testing.T, c *Cluster, g gateway, _ *files.FS) {
		c.ok(cmp.Or(g.put("held/k", "old"), g.put("free/k", "old")))
		mount, wire := c.cuttable(t, "mount")
		o, err := g.Find(t.Context(), "held/k", false)
		c.ok(err)
		time.Sleep(time.Second) // the mount attaches
		c.ok(errorOf(mount.fs.GetAttr(t.Context(), o.Attr.Ino)))
		wire.cut(true)
		const callers = 6
		held, free := make(chan error, callers), make(chan error, callers)
		for i := range callers {
			go func() { held <- g.putIf("held/k", "new", object.Condition{Match: tagOf("old")}) }()
			go func() { free <- g.putIf(fmt.Sprint("free/", i), "new", object.Condition{NoneMatch: object.Any}) }()
			time.Sleep(30 * time.Millisecond)
		}
		if time.Sleep(500 * time.Millisecond); len(held) > 0 || len(free) < callers {
			t.Errorf("%d PUTs have ended that need the lease, and %d others", len(held), len(free))
		}
		wire.mend()
		winners := 0
		for i := range callers {
			c.ok(<-free)
			g.has(fmt.Sprint("free/", i), "new")
			if err := <-held; err == nil {
				winners++
			} else {
				g.refuses(err, object.Unmet)
			}
		}
		if g.has("held/k", "new"); winners != 1 {
			t.Errorf("%d PUTs have replaced the same version", winners)
		}
	})
}
