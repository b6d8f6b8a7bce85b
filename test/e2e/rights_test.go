package e2e

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"dfs/test/rights"
)

var (
	rightsSeed   = flag.Uint64("rights.seed", 1, "the first seed of TestUsersReadWhatTheModelAllows")
	rightsSeeds  = flag.Uint64("rights.seeds", 0, "how many seeds it runs; 0: four with -full, else one")
	rightsRounds = flag.Int("rights.rounds", 0, "how often a seed makes each kind of step; 0: once, or five times with -full")
)

// TestUsersReadWhatTheModelAllows runs package rights on two mounts.
func TestUsersReadWhatTheModelAllows(t *testing.T) {
	t.Parallel()
	must(t, os.Chmod(binaries, 0o755))
	seeds, rounds := uint64(1), 1
	if *full {
		seeds, rounds = 4, 5
	}
	if *rightsSeeds > 0 {
		seeds = *rightsSeeds
	}
	if *rightsRounds > 0 {
		rounds = *rightsRounds
	}
	for seed := *rightsSeed; seed < *rightsSeed+seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			c := newCluster(t, options{})
			if seed%2 == 1 {
				c.allowed(t, "auth", "require")
			}
			counts, err := rights.Run(rights.Cluster{
				Mounts: []string{c.mount(t).dir, c.mount(t).dir},
				Tool:   func(u rights.User, args ...string) (string, int) { return c.toolOf(t, u, args) },
				KillLeader: func() {
					must(t, c.waitHealthy(healthyTimeout))
					p := c.leader(t)
					p.kill()
					must(t, p.start())
				},
				Log:      t.Logf,
				Thorough: *full,
			}, seed, rounds)
			must(t, err)
			for _, what := range slices.Sorted(maps.Keys(counts)) {
				t.Logf("%6d %s", counts[what], what)
			}
			// One round of another seed may find no use for a kind.
			for _, what := range append(rights.Kinds(), "steps refused", "reads refused: closed since",
				"reads allowed: today", "reads allowed: snapshot", "reads allowed: trash",
				"reads refused: today", "reads refused: snapshot", "reads refused: trash", "events shown", "events hidden") {
				if counts[what] == 0 && (seed == 1 || rounds >= 5) {
					t.Errorf("the run had no case of %q", what)
				}
			}
		})
	}
}

// toolOf runs the dfs tool for a user. Only root has a certificate.
func (c *cluster) toolOf(t *testing.T, u rights.User, args []string) (out string, code int) {
	if u.ID == 0 {
		return c.admin(t, args...)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(binaries, "dfs"), args...)
	cmd.Dir, cmd.Env = "/", append(certificatesIn(c.dir), "HOME=/nonexistent")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: u.ID, Gid: u.ID, Groups: u.Groups}}
	text, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(text), cmd.ProcessState.ExitCode()
}
