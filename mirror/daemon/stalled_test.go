package daemon

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/proto/mirrorpb"
)

// demote reports false if the leader refuses because of a mount that has not written back.
func (s *testSite) demote(id uint64) bool {
	_, err := call(s.Context(), s.site, mirrorpb.MirrorsClient.Control, &mirrorpb.ControlRequest{Copy: id, Verb: mirrorpb.ControlRequest_DEMOTE})
	if !strings.Contains(fmt.Sprint(err), "has not written back") {
		check(err)
	}
	return err == nil
}

func TestStalledMountLosesNothingToAPlannedFailover(t *testing.T) {
	for name, read := range map[string]bool{"alone": false, "a reader ends its session": true} {
		t.Run(name, func(t *testing.T) {
			withMirror(t, func(t *testing.T, source, target *testSite, id uint64) {
				cfg, wire := source.c.Access("stalled")
				stalled, before := &testSite{T: t, fs: must(client.Dial(t.Context(), cfg))}, source.tree(0)
				defer stalled.fs.Close()
				check(stalled.edit("small", 0, "new"))
				mend := wire.Outage(true)
				if read {
					check(source.tryRead("small"))
				}
				if !target.now(id).Base.Unflushed {
					t.Error("the round counts as whole")
				}
				if source.demote(id) {
					t.Error("the source is demoted")
				}
				mend()
				time.Sleep(time.Minute)
				if !source.demote(id) || source.tree(0) == before {
					t.Fatal("the mount has not written back")
				}
				target.has(target.now(id).Snapshot, source.tree(0))
			})
		})
	}
}
