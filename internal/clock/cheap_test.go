package clock

import (
	"testing"
	"time"
)

func TestCheapClockCountsSleepAndIgnoresTheWallClock(t *testing.T) {
	var own, wall, boot time.Duration = 0, 1000 * time.Hour, time.Hour
	calls := 0
	now := follow(func() int64 { calls++; return int64(boot) }, func() (int64, int64) { return int64(own), int64(wall) })
	for _, step := range []struct {
		what            string
		own, wall, boot time.Duration
		calls           int
	}{
		{"start", 0, 0, 0, 1},
		{"time passes", time.Minute, time.Minute, time.Minute, 1},
		{"the machine sleeps", 0, time.Hour, time.Hour, 2},
		{"the wall clock is set back", time.Second, -time.Hour, time.Second, 3},
		{"time passes again", time.Second, time.Second, time.Second, 3},
	} {
		own, wall, boot = own+step.own, wall+step.wall, boot+step.boot
		if got := time.Duration(now()); got != boot || calls != step.calls {
			t.Errorf("%s: %v after %d system calls, want %v after %d", step.what, got, calls, boot, step.calls)
		}
	}
}
