package placement

import (
	"fmt"
	"reflect"
	"slices"
	"syscall"
	"testing"
	"time"

	"pgregory.net/rapid"

	"dfs"
)

// pickOfAll is the rule of pick, which looks at the whole walk.
func pickOfAll(a *assignment, w row) int {
	best, bestNear := -1, nearness{}
	for s := range w.walk.servers() {
		if slices.Contains(w.servers, s) {
			continue
		}
		switch near := a.ring.near(w.servers, s); {
		case best < 0 || near.less(bestNear):
			best, bestNear = s, near
		case near == bestNear && a.load[best] >= a.limit[best] && a.excess(s, best) < 0:
			best = s
		}
	}
	return best
}

// Rows may have servers that take no data, and any servers may be above their limits.
func TestWalkThatStopsEarlyPicksTheSameServer(t *testing.T) {
	states := []dfs.ServerState{dfs.ServerUp, dfs.ServerUp, dfs.ServerDrain}
	rapid.Check(t, func(t *rapid.T) {
		servers := topology(t, "", true)
		for i := range servers {
			servers[i].State = rapid.SampledFrom(states).Draw(t, "state")
		}
		r := NewRing(servers)
		a := newAssignment(r, drawLayout(t), buckets)
		for s := range a.load {
			a.load[s] = max(0, a.limit[s]+rapid.IntRange(-2, 2).Draw(t, "load"))
		}
		for b := range uint16(20) {
			have := rapid.SliceOfNDistinct(rapid.IntRange(0, len(servers)-1), 0, min(8, len(servers)), rapid.ID).Draw(t, "row")
			pg := dfs.MakePG(dfs.DefaultLayout, b)
			if got, want := a.pick(row{have, r.walk(pg)}), pickOfAll(a, row{have, r.walk(pg)}); got != want {
				t.Fatalf("beside %v it picks %d, want %d", have, got, want)
			}
		}
	})
}

// equal returns a map of n equal servers in some zones, with their homes.
func equal(n, zones int, weight uint32) *dfs.ClusterMap {
	m := &dfs.ClusterMap{Buckets: buckets}
	for i := range n {
		m.Servers = append(m.Servers, dfs.Server{ID: dfs.NodeID(i + 1), Weight: weight, State: dfs.ServerUp, Zone: fmt.Sprint(i % zones), Host: fmt.Sprint(i / zones / 2)})
	}
	_, m.Home = Next(m, []dfs.Layout{dfs.DefaultLayout}, nil, nil)
	return m
}

func TestWalksDoNotGrowWithTheServers(t *testing.T) {
	for _, zones := range []int{1, 2, 5} {
		for _, n := range []int{100, 1000} {
			a, steps := newAssignment(NewRing(equal(n, zones, 1).Servers), dfs.DefaultLayout, buckets), 0
			for b := range uint16(buckets) {
				steps += a.row(dfs.MakePG(dfs.DefaultLayout, b), nil).walk.steps
			}
			if steps > 15*buckets {
				t.Errorf("%d servers in %d zones: a walk passes %d points", n, zones, steps/buckets)
			}
		}
	}
}

func TestMemoPlacesAgainOnlyWhenTheRingChanges(t *testing.T) {
	var memo Memo
	m := equal(12, 3, 100)
	last, _ := memo.place(m.Servers, upOrDown, dfs.DefaultLayout, buckets)
	for _, c := range []struct {
		change func(*dfs.Server)
		again  bool
	}{
		{func(*dfs.Server) {}, false},
		{func(s *dfs.Server) { s.State, s.Addr = dfs.ServerDown, "other" }, false},
		{func(s *dfs.Server) { s.Weight *= 2 }, true},
		{func(s *dfs.Server) { s.Host = "1" }, true},
		{func(s *dfs.Server) { s.Zone = "1" }, true},
		{func(s *dfs.Server) { s.ID = 99 }, true},
		{func(s *dfs.Server) { s.State = dfs.ServerDrain }, true},
		{func(s *dfs.Server) { s.State = dfs.ServerGone }, true},
	} {
		c.change(&m.Servers[0])
		ring, rows := memo.place(m.Servers, upOrDown, dfs.DefaultLayout, buckets)
		if ring != last != c.again || !reflect.DeepEqual(rows, NewRing(m.Servers).Assign(dfs.DefaultLayout, buckets)) {
			t.Fatalf("after %+v: a new ring: %v, or wrong rows", m.Servers[0], ring != last)
		}
		last = ring
		clear(rows[0]) // the caller owns them
	}
	if len(memo.known[0]) > memoRings {
		t.Errorf("it keeps %d rings", len(memo.known[0]))
	}
}

// BenchmarkScalePlace measures what a leader does after a change of the servers, and for each status.
func BenchmarkScalePlace(b *testing.B) {
	for _, n := range []int{100, 1000} {
		m := grown(n, 5, 4000)
		b.Run(fmt.Sprint("change/servers=", n), func(b *testing.B) {
			defer reportProcessor(b, processorTime(b))
			for b.Loop() {
				Misplaced(m, dfs.DefaultLayout)
			}
		})
		b.Run(fmt.Sprint("status/servers=", n), func(b *testing.B) {
			var memo Memo
			memo.Misplaced(m, dfs.DefaultLayout)
			defer reportProcessor(b, processorTime(b))
			for b.Loop() {
				if memo.Misplaced(m, dfs.DefaultLayout) > 0 || Holds(m.Servers, dfs.DefaultLayout) != nil {
					b.Fatal("groups are misplaced")
				}
			}
		})
	}
}

func processorTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func reportProcessor(b *testing.B, began time.Duration) {
	b.ReportMetric((processorTime(b)-began).Seconds()*1000/float64(b.N), "cpu-ms")
}
