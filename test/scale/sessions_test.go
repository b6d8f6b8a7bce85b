package scale

import (
	"testing"
	"time"
)

// BenchmarkScaleDaemonSessions has idle clients, each with its own connection.
func BenchmarkScaleDaemonSessions(b *testing.B) {
	eachSize(b, "sessions", "30,300", func(c *cluster, sessions int) {
		c.addServer()
		before := c.master.memory()
		c.report(c.master.spends(func() {
			for range sessions {
				fs := c.client()
				c.Cleanup(func() { c.ok(fs.Close()) })
			}
		})/float64(sessions), "µs/open")
		time.Sleep(25 * time.Second) // until the clients rest, and have closed their connections
		c.reportIdle()
		c.report((c.master.memory()-before)*1024/float64(sessions), "KiB/session")
	})
}
