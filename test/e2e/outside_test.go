package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The test follows docs/manual/go.md with the last commit, which git serves in place of the repository's address.
func TestGoProgramUsesTheRepositoryByItsAddress(t *testing.T) {
	manual, err := os.ReadFile(filepath.Join(repository(), "docs/manual/go.md"))
	must(t, err)
	blocks := regexp.MustCompile("(?s)```(?:go|sh)\n(.*?)```").FindAllSubmatch(manual, -1)
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/main.go", blocks[0][1], 0o644))
	sums := "cat '" + repository() + "/go.sum' >>go.sum\n" // so the test needs no checksum database
	script := sums + string(blocks[1][1]) + sums + string(blocks[2][1])
	if *full {
		script = strings.ReplaceAll(script, "@main", "@"+strings.TrimSpace(command(t, repository(), "git", "rev-parse", "HEAD")))
	} else { // by its address, all of dfs would be compiled again
		script = strings.ReplaceAll(script, "git.example.com/team/dfs.git@main", repository())
	}
	command(t, dir, "env", "GOPRIVATE=git.example.com", "GOFLAGS="+os.Getenv("GOFLAGS")+" -buildvcs=false", "GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url.file://"+repository()+".insteadOf", "GIT_CONFIG_VALUE_0=https://git.example.com/team/dfs",
		"sh", "-ec", script)
	c := newCluster(t, options{masters: 1})
	if out := command(t, dir, "./hello", c.addrs[0]); out != "hello\n" {
		t.Errorf("the program says %q", out)
	}
	command(t, dir, "bin/dfs", "status", "--masters", c.addrs[0])
}
