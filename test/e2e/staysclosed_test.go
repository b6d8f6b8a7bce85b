package e2e

import "testing"

// Only the log has the setting then, and a later start lacks --secure.
func TestNewClusterStaysClosedAfterACrash(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1, chunks: 1, start: func(c *cluster) error {
		c.masters[0].first = append(c.masters[0].first, "--secure")
		return c.masters[0].start()
	}})
	for crashes := range 3 {
		if crashes > 0 {
			c.masters[0].kill()
			must(t, c.masters[0].start())
		}
		must(t, eventually(healthyTimeout, "a leader", func() error { _, err := c.auth(0, "token", "--role", "mount"); return err }))
		c.says(t, 0, "required", "auth", "status")
	}
}
