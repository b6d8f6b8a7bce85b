package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestAdminGetsThroughALoss types what the status and the errors say, in an upgraded cluster that loses all copies of a file.
func TestAdminGetsThroughALoss(t *testing.T) {
	t.Parallel() // it mostly waits
	const opTimeout = 5 * time.Second
	c := newCluster(t, options{masters: 1, masterArgs: []string{"--format-level=5"}})
	m := c.mount(t)
	must(t, writeSynced(filepath.Join(m.dir, "file"), random(1<<20, 1)))
	must(t, m.remove())
	line := c.line("admin", []string{"dfs", "--masters", c.addrs[0], "s3", "key", "add", "k", "--user", "0", "--path", "/"})
	if out, err := exec.Command(line[0], line[1:]...).CombinedOutput(); err != nil || !strings.Contains(string(out), "raises the format level") {
		t.Errorf("the first key of a script: %v: %s", err, out)
	}
	c.says(t, 0, "no file is lost", "check", "--lost")

	must(t, c.masters[0].stop())
	c.says(t, 1, "ends with entry", "master", "recover", "--dir", c.masterDir(0), "--stop-before", "99999", "--yes")
	must(t, c.masters[0].start())
	must(t, c.waitHealthy(healthyTimeout))

	m = c.mount(t, "op-timeout="+opTimeout.String())
	read := func() error { _, err := os.ReadFile(filepath.Join(m.dir, "file")); return err }
	for _, p := range c.chunks {
		p.kill()
	}
	began := time.Now()
	if err := read(); err == nil || time.Since(began) >= 2*opTimeout {
		t.Errorf("%v after %v, want an error after %v", err, time.Since(began), opTimeout)
	}
	c.says(t, 3, "/file", "check", "--lost")
	c.do(t, "servers", "remove", "chunk-1", "--force", "--yes")
	must(t, c.chunks[0].start())
	c.do(t, "servers", "resume", "chunk-1")
	must(t, eventually(healthyTimeout, "the file from its last copy", read))
}
