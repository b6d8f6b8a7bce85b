package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"
)

// leaderReads counts the mount's questions to the leader.
func (m *mount) leaderReads(t *testing.T) int {
	t.Helper()
	found := regexp.MustCompile(`dfs_client_leader_reads_total (\d+)`).FindSubmatch(m.metrics(t))
	if found == nil {
		t.Fatal("no count of reads from the leader")
	}
	n, err := strconv.Atoi(string(found[1]))
	must(t, err)
	return n
}

// The tree is the source of Linux in small: folders of 16 files, and a third more than the cache holds. A second walk that has
// the listings without their files costs three calls for each folder.
func TestSecondWalkBeyondTheCacheCostsLess(t *testing.T) {
	t.Parallel()
	const folders, files = 320, 16
	c := shared.get(t)
	writer := c.mount(t)
	for d := range folders {
		dir := filepath.Join(writer.dir, t.Name(), fmt.Sprint(d))
		must(t, os.MkdirAll(dir, 0o755))
		for i := range files {
			must(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), nil, 0o644))
		}
	}
	must(t, writer.remove())
	// Other tests' snapshots and a busy machine cost requests too, so one good round suffices.
	must(t, eventually(2*time.Minute, "a second walk with fewer calls to the leader", func() error {
		m := c.mount(t, "metadata-cache=4M")
		defer func() { must(t, m.remove()) }()
		var calls [2]int
		for pass := range calls {
			before := m.leaderReads(t)
			must(t, exec.CommandContext(t.Context(), "du", "-s", filepath.Join(m.dir, t.Name())).Run())
			calls[pass] = m.leaderReads(t) - before
		}
		if t.Log(calls); calls[0] > folders*5/4 || calls[1] > calls[0]*3/4 {
			return fmt.Errorf("%d calls for %d folders, and then %d", calls[0], folders, calls[1])
		}
		return nil
	}))
}
