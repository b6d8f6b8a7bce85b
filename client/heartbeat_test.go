package client

import (
	"testing"
	"time"

	"dfs"
	"dfs/rpc"
)

// TestClockThatIsSetChangesNoTimes: changes in memory have the leader's time, also right after this
// machine's clock was set, and when heartbeats take long.
func TestClockThatIsSetChangesNoTimes(t *testing.T) {
	const took = 50 * time.Millisecond
	truth := time.Unix(1_700_000_000, 0) // which the leader's clock shows
	wrong := 3 * time.Second             // of this machine's clock
	fs := unconnected(t, Config{
		Now:   func() time.Time { return truth.Add(wrong) },
		Clock: func() int64 { return truth.UnixNano() - 1_600_000_000e9 },
	})
	beat := func() {
		sent, boot := fs.cfg.Now(), fs.cfg.Clock()
		truth = truth.Add(took / 2)
		clock := rpc.TimeToProto(dfs.TimeOf(truth))
		truth = truth.Add(took / 2)
		fs.link.SetSkew(sent, boot, clock)
	}
	look := func(when string) {
		t.Helper()
		if off := fs.time().Time().Sub(truth).Abs(); off > took {
			t.Errorf("%s: %v off", when, off)
		}
	}
	beat()
	look("at first")
	for _, wrong = range []time.Duration{-time.Hour, time.Hour, 0} {
		truth = truth.Add(time.Second)
		look("when the clock was set")
		beat()
		look("after a heartbeat")
	}
	truth = truth.Add(time.Minute) // the next leader's clock shows another time
	beat()
	look("under another leader")
	truth = truth.Add(-time.Hour)
	beat()
	look("when the clock of the leader was set back")
}
