package e2e

import (
	"testing"

	"dfs/test/share"
)

// slowProgram marks test i of those that run a large program on a mount. A share has a quarter of them.
func slowProgram(t *testing.T, i int) {
	t.Helper()
	share.OneIn(t, 4, i)
}

// slowScenario marks test i of those that keep a cluster of their own busy for long. A share has a quarter of them.
func slowScenario(t *testing.T, i int) {
	t.Helper()
	share.OneIn(t, 4, i)
}
