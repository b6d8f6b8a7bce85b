package main

import (
	"slices"
	"strings"
	"testing"

	"dfs"
)

func TestPolicyNeedsRoomInTheMap(t *testing.T) {
	status := &statusView{Servers: slices.Repeat([]serverView{{Weight: 1}}, 6), Groups: []groupView{{Policy: "ec=4+2", Total: 1 << 16}}}
	for policy, holds := range map[string]bool{"ec=4+2": true, "copies=1": true, "copies=2": false} {
		l, err := dfs.ParseLayout(policy)
		if v := policyTest(status, l); err != nil || v.Holds != holds || strings.Contains(v.Reason, "no room") == holds {
			t.Errorf("%+v, %v", v, err)
		}
	}
}
