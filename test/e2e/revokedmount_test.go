package e2e

import (
	"os"
	"testing"
)

// The master, the admin and the mount are on one machine, and share its folder of certificates.
func TestRevokedMountStopsNoJobOfItsMachine(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	m := c.mount(t)
	must(t, os.WriteFile(m.dir+"/f", []byte("text"), 0o644))
	must(t, m.remove())
	host, err := os.Hostname()
	must(t, err)
	c.says(t, 0, "is revoked", "auth", "revoke", "root@"+host)
	c.says(t, 0, "", "lock", "run", "name", "--", "true")
	c.says(t, 0, "", "policy", "set", "--root", "/", "copies=2")
	c.says(t, 0, "", "policy", "apply", "--root", "/", "--yes", "--wait")
	c.says(t, 0, "copies=2", "where", "--root", "/f")
}
