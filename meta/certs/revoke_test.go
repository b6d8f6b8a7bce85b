package certs

import (
	"testing"

	"dfs"
)

func TestOneChunkServerRevokesNoOtherOne(t *testing.T) {
	m := &dfs.ClusterMap{Servers: []dfs.Server{{ID: 1, State: dfs.ServerUp}, {ID: 2, State: dfs.ServerUp}, {ID: 3, State: dfs.ServerUp}, {ID: 4, State: dfs.ServerGone}}}
	var w witnesses
	for _, by := range []dfs.NodeID{1, 1, 4, 77} {
		if w.add(m, 3, by) {
			t.Errorf("server 3 is revoked after the word of %v", by)
		}
	}
	if !w.add(m, 3, 2) {
		t.Error("two of three servers are not believed")
	}
}
