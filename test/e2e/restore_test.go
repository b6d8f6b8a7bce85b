package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestSecuredClusterIsRestored loses the folder of the only master twice, and restores it as docs/manual/backup.md says: with
// a copy of the authority, and without one.
func TestSecuredClusterIsRestored(t *testing.T) {
	t.Parallel() // it mostly waits
	c := newCluster(t, options{masters: 1, masterArgs: []string{"--secure"}})
	c.masters[0].args = slices.DeleteFunc(c.masters[0].args, func(a string) bool { return a == "--secure" }) // for the first start only
	want := random(100_000, 1)
	m := c.mount(t)
	must(t, writeSynced(filepath.Join(m.dir, "file"), want))
	must(t, m.remove())
	file, authority := filepath.Join(c.dir, "backup"), filepath.Join(c.dir, "authority.pem")
	c.says(t, 0, "", "meta", "backup", file)
	must(t, os.Link(filepath.Join(c.masterDir(0), "authority.pem"), authority))
	written := time.Now()
	c.do(t, "config", "set", "backup-keep=4") // without a change the leader makes no copy
	c.says(t, 0, "", "config", "set", "backup-every=1s")
	must(t, eventually(healthyTimeout, "a copy of the metadata with the file", func() error {
		copies, err := filepath.Glob(filepath.Join(c.dir, "chunk-*", "backups", "*.backup"))
		for _, name := range copies {
			if info, err := os.Stat(name); err == nil && info.ModTime().After(written) {
				return nil
			}
		}
		return errors.Join(err, errors.New("there is none"))
	}))
	st, err := c.status(healthyTimeout)
	must(t, err)
	var servers []string
	for _, s := range st.Servers {
		servers = append(servers, s.Addr)
	}
	lose := func() {
		c.masters[0].kill()
		must(t, os.RemoveAll(c.masterDir(0)))
	}
	restore := func(code int, text string, args ...string) {
		t.Helper()
		c.says(t, code, text, append([]string{"meta", "restore", "--dir", c.masterDir(0), "--name", "master-1"}, args...)...)
	}
	whole := func() {
		t.Helper()
		must(t, c.waitHealthy(healthyTimeout))
		c.says(t, 0, "required", "auth", "status")
		must(t, c.makeMountToken()) // the backup may be older than the last one
		m := c.mount(t)
		if got, err := os.ReadFile(filepath.Join(m.dir, "file")); err != nil || string(got) != string(want) {
			t.Errorf("%d of %d bytes, %v", len(got), len(want), err)
		}
		must(t, m.remove())
	}

	lose()
	restore(1, "give --authority", "--from-chunk-servers", strings.Join(servers, ","))
	restore(0, "", "--from-chunk-servers", strings.Join(servers, ","), "--authority", authority)
	must(t, c.masters[0].start())
	whole()

	lose()
	restore(0, "", file)
	must(t, c.masters[0].start())
	token, code := c.admin(t, "auth", "token")
	if code != 0 {
		t.Fatal(token)
	}
	for _, p := range c.chunks {
		must(t, p.stop())
		p.first = []string{"--masters", strings.TrimSpace(token)}
		must(t, p.start())
	}
	whole()
}
