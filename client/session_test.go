package client_test

import (
	"testing"
	"time"
)

// TestClosedSessionIsNotReplaced: a heartbeat after the end of the session learns that there is
// none. If it opened another one, that would stay until it expired, and the next leader would wait
// for it.
func TestClosedSessionIsNotReplaced(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		c.master.closeTakes.Store(int64(3 * time.Second / 2)) // more than a heartbeat
		if err := fs.Close(); err != nil {
			t.Fatal(err)
		}
		if n := len(c.master.sessions()); n != 0 {
			t.Errorf("%d sessions after the only client was closed", n)
		}
	})
}

// TestNothingIsWrittenWhileLeasesAreRefused: a session that the leader is ending gets no leases.
// The client must not take that for a leader without leases: its writes would replace those of
// other clients.
func TestNothingIsWrittenWhileLeasesAreRefused(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		c.master.ending.Store(true)
		fs := c.dial()
		time.Sleep(5 * time.Second) // several heartbeats
		if !fs.Silent() {
			t.Error("the client does without leases")
		}
		if err := fs.Close(); err != nil {
			t.Fatal(err)
		}
	})
}
