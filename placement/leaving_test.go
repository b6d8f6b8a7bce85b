package placement

import (
	"fmt"
	"slices"
	"testing"

	"dfs"
)

func TestDrainedServerThatIsSwitchedOffIsNoTarget(t *testing.T) {
	var servers []dfs.Server
	for id := range dfs.NodeID(5) {
		servers = append(servers, dfs.Server{ID: id + 1, Host: fmt.Sprint(id), Weight: 1, State: dfs.ServerUp})
	}
	var memo Memo
	for _, servers[0].Leaving = range []bool{false, true} {
		servers[0].State = dfs.ServerDown
		target := slices.Contains(slices.Concat(memo.Assign(servers, dfs.DefaultLayout, 256)...), servers[0].ID)
		if target == servers[0].Leaving {
			t.Errorf("leaving: %v, and a target: %v", servers[0].Leaving, target)
		}
	}
}
