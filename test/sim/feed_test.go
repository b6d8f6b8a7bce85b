package sim

import (
	"cmp"
	"fmt"
	"runtime"
	"testing"
	"time"

	"dfs/internal/base/virtualtime"
)

// TestTreeFromEventsEqualsTheRealOne adds a shuffler to the simulation. Every other run has a buffer that slow readers outlast.
func TestTreeFromEventsEqualsTheRealOne(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // see TestSimulation
	for i := range uint64(cmp.Or(*simSeeds, 2)) {
		r := &run{seed: cmp.Or(*simSeed, 2) + 2*i, length: 20 * time.Second, following: following{shuffles: true}} // odd seeds have a keeper, who counts the snapshots
		r.seed, r.feedBytes, r.pace = r.seed&^1, int(r.seed/2%2)*(16<<10), 200*time.Millisecond
		t.Run(fmt.Sprintf("sim.seed=%d", r.seed), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				r.mu = make(turn, 1)
				r.do(t)
			})
			if v := r.verdict(); v != "" {
				t.Fatalf("%s\nschedule:\n%slog:\n%s", v, describe(r.faults), r.log.tail(*simLog))
			}
			for _, f := range r.followers {
				if t.Logf("user %d with pauses of %v: %d events, %d gaps", f.cred.UID, f.pause, f.events, f.gaps); f.events == 0 {
					t.Error("a follower got no event")
				}
			}
		})
	}
}
