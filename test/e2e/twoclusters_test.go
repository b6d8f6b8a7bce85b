package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestCommandsStayWithTheClusterOfTheMount runs dfs on a mount of one cluster, with and without the masters of another one.
// Both clusters have a folder with the same inode number.
func TestCommandsStayWithTheClusterOfTheMount(t *testing.T) {
	t.Parallel() // it mostly waits
	a, b := newCluster(t, options{masters: 1}), newCluster(t, options{masters: 1})
	dir := filepath.Join(a.mount(t).dir, "folder")
	mkdir(t, dir)
	mkdir(t, filepath.Join(b.mount(t).dir, "other"))
	for _, args := range [][]string{
		{"policy", "set", dir, "copies=2"}, {"policy", "apply", dir, "--yes"}, {"policy", "apply", dir, "--dry-run"}, {"check", dir}, {"auth", "token", "--path", dir},
	} {
		b.says(t, 5, "is a mount of "+a.addrs[0], args...)
	}
	b.says(t, 0, "copies=3", "policy", "get", "--root", "/other")

	run := func(in, want string, args ...string) {
		t.Helper()
		cmd := exec.Command(filepath.Join(binaries, "dfs"), append(args, "--timeout", "1m")...)
		cmd.Dir, cmd.Env = in, certificatesIn(a.dir)
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("dfs %s in %s: %v: %s", strings.Join(args, " "), in, err, out)
		}
	}
	run("/", "copies=2", "policy", "set", dir, "copies=2")
	run("/", "copies=3", "policy", "set", dir, "copies=3", "--masters", strings.Replace(a.addrs[0], "127.0.0.1", "localhost", 1))
	run(dir, a.addrs[0], "master", "list", "-o", "json")
	run(dir, "", "check", "--quick")
}
