package cluster

import (
	"testing"

	"dfs/test/share"
)

// slowScenario marks test i of those that take five seconds of processor time or more. A share has a third of them.
func slowScenario(t *testing.T, i int) {
	t.Helper()
	if !*virtualOnly { // else scripts/test has chosen a share by names
		share.OneIn(t, 3, i)
	}
}
