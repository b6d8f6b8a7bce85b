package placement

import (
	"maps"
	"slices"
	"testing"

	"dfs"
)

// grown is equal with as many groups as its servers need.
func grown(n, zones int, weight uint32) *dfs.ClusterMap {
	m := equal(n, zones, weight)
	for m.Home = nil; TooFewGroups(m.Servers, m.Buckets); {
		m.Buckets *= 2
	}
	_, m.Home = Next(m, []dfs.Layout{dfs.DefaultLayout}, nil, nil)
	return m
}

func TestGroupsGrowWithTheServers(t *testing.T) {
	for n, want := range map[int]uint32{3: 256, 16: 256, 17: 512, 18: 1024} {
		if got := grown(n, 1, 1).Buckets; got != want {
			t.Errorf("%d servers get %d groups, want %d", n, got, want)
		}
	}
}

func TestManyServersShareDataAndRepair(t *testing.T) {
	for _, c := range []struct{ servers, zones int }{{100, 1}, {100, 5}, {1000, 5}} {
		m := grown(c.servers, c.zones, 4000)
		load := map[dfs.NodeID]int{}
		for _, home := range m.Home {
			for _, id := range home {
				load[id]++
			}
		}
		loads := slices.Sorted(maps.Values(load))
		full := 100 * float64(3*m.Buckets) / float64(c.servers*loads[len(loads)-1])
		var repairing []int
		for i := range 5 {
			lost := &m.Servers[i*17]
			lost.State = dfs.ServerGone
			_, homes := Next(m, []dfs.Layout{dfs.DefaultLayout}, nil, nil)
			lost.State = dfs.ServerUp
			heirs := map[dfs.NodeID]bool{}
			for pg, home := range homes {
				heirs[home[slices.Index(m.Home[pg], lost.ID)]] = true
			}
			repairing = append(repairing, len(heirs))
		}
		m.Servers = append(m.Servers, dfs.Server{ID: 5000, Weight: 4000, State: dfs.ServerUp, Zone: "0"})
		t.Logf("%+v: %d groups, %d to %d each, the first is full at %.1f %%, %v repair a lost one, a join moves %d",
			c, m.Buckets, loads[0], loads[len(loads)-1], full, repairing, Misplaced(m, dfs.DefaultLayout))
		if len(loads) < c.servers || full < 90 || slices.Min(repairing) < 50 {
			t.Errorf("%+v: a server is empty or full too soon, or too few repair", c)
		}
	}
}
