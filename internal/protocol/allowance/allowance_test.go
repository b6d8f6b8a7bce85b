package allowance

import (
	"context"
	"errors"
	"testing"
	"time"

	"dfs"
	"dfs/internal/base/virtualtime"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

func limited(share float64) *Meter {
	m := &Meter{Hurry: func() {}, Waited: func(context.Context, time.Duration) {}}
	m.Apply([]*metapb.RateShare{{Limit: 1, Share: []float64{share, share, 0}, Whole: []float64{share, share, 0}}})
	return m
}

// waits checks how long a write of n bytes waits.
func waits(ctx context.Context, t *testing.T, m *Meter, n int, want time.Duration) {
	t.Helper()
	began := time.Now()
	if err := m.Own().Take(ctx, Write, n, nil); err != nil || (time.Since(began)-want).Abs() > waitMin {
		t.Errorf("%v after %v, want nil after %v", err, time.Since(began), want)
	}
}

func TestOnlyAStepThatIsStuckEndsWaitsAndTheDebtStays(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		m := limited(100)
		waits(t.Context(), t, m, 1000, 0)
		time.AfterFunc(time.Second, func() { m.Unblock()() })
		time.AfterFunc(2*time.Second, func() {
			defer m.Unblock()()
			time.Sleep(2 * liftAfter)
		})
		waits(t.Context(), t, m, 1000, 2*time.Second+liftAfter)
		time.Sleep(time.Second - liftAfter)
		waits(t.Context(), t, m, 0, 17*time.Second)
	})
}

// program is a request whose context has ended, and that gets Ctrl-C at some time.
type program struct {
	mount context.Context
	stops time.Time
}

func (p program) BeginWait() context.Context { return p.mount }
func (p program) Urge() Urge {
	if time.Now().Before(p.stops) {
		return Waits
	}
	return Stops
}

func TestProgramWaitsUntilItIsAskedToStop(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		m := limited(100)
		ctx, cancel := context.WithCancel(context.WithValue(t.Context(), ProgramKey{}, program{t.Context(), time.Now().Add(time.Minute)}))
		cancel()
		waits(ctx, t, m, 100_000, 0)
		waits(ctx, t, m, 1, time.Minute)
		if err := m.Own().Take(ctx, Write, 1<<20, nil); !errors.Is(err, dfs.EINTR) {
			t.Errorf("a large write has got %v", err)
		}
		waits(t.Context(), t, m, 0, 940*time.Second) // only for the first one
	})
}

func TestDebtOfWorkThatCannotWaitIsBounded(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		m := limited(100)
		for range 10_000 {
			m.Own().Charge(Write, 100)
		}
		waits(t.Context(), t, m, 1000, debtMax)
		time.AfterFunc(time.Second-waitMin, func() { m.Apply(nil) })
		waits(t.Context(), t, m, 1, time.Second)
	})
}

// BenchmarkWithoutALimit is all that rate limits add to a read on a mount, and to a GET beside other keys that are limited.
func BenchmarkWithoutALimit(b *testing.B) {
	b.Run("mount", func(b *testing.B) {
		for m := (&Meter{}); b.Loop(); {
			_ = m.Own().BeginRead(b.Context(), 1)
			m.Own().Fetched(1)
			m.Own().EndRead(1)
		}
	})
	b.Run("gateway", func(b *testing.B) {
		m := &Meter{Gateway: true}
		m.Apply([]*metapb.RateShare{{Limit: ID(adminpb.RateLimit_KEY, "ann"), Key: true}})
		for b.Loop() {
			_ = m.ForKey("bob").Take(b.Context(), Operations, 1, nil)
			_ = m.ForKey("bob").Take(b.Context(), Read, int(min(1, m.ForKey("bob").Share(Read))), nil)
		}
	})
}
