package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"
)

// The master, the admin and the mount are on one machine, and share its folder of certificates.
func TestRevokedMountStopsNoJobOfItsMachine(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	lock := func(flags ...string) {
		t.Helper()
		line := c.line("admin", slices.Concat([]string{"dfs", "lock", "run", "--masters", c.addrs[0]}, flags, []string{"name", "--", "true"}))
		cmd := exec.CommandContext(t.Context(), line[0], line[1:]...)
		cmd.Env = certificatesIn(c.dir)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	}
	m := c.mount(t)
	must(t, os.WriteFile(m.dir+"/f", []byte("text"), 0o644))
	must(t, m.remove())
	host, err := os.Hostname()
	must(t, err)
	c.says(t, 0, "is revoked", "auth", "revoke", "root@"+host)
	lock()
	c.says(t, 0, "", "policy", "set", "--root", "/", "copies=2")
	c.says(t, 0, "", "policy", "apply", "--root", "/", "--yes", "--wait")
	c.says(t, 0, "copies=2", "where", "--root", "/f")

	// Now the certificate is of a retired authority too. After a recovery, some masters of its list are gone.
	c.allowed(t, "auth", "enable", "--new-ca")
	c.allowed(t, "auth", "require")
	lock()
	gone, err := freePorts(1)
	must(t, err)
	lock("--masters", fmt.Sprintf("%s,127.0.0.1:%d", c.addrs[0], gone[0]), "--timeout", "5s")
}
