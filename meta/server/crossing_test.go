package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs"
	"dfs/internal/virtualtime"
	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/rpc"
)

// The test proposes the commands itself, as a leader of 0.3.0 did, because this leader refuses such a border.
func TestStatusTellsOfHardLinksThatAnOlderScheduleOmits(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := startMaster(t, on(t, rpc.NewMemNetwork()), func(c *Config) { c.FormatLevel, c.Tick = dfs.FormatLevel, 100*time.Millisecond })
		leads(t, s)
		propose := func(c meta.Command) {
			t.Helper()
			c.Time = s.now()
			if r, err := s.node.Propose(t.Context(), c); err != nil || r.Errno != dfs.OK {
				t.Fatalf("%T: %v %v", c.Op, r.Errno, err)
			}
		}
		session := openSession(t, s, 7)
		folder := dfs.Ino(session.Inodes.From)
		for i, op := range []meta.Op{
			&meta.Create{Parent: dfs.RootIno, Name: "scratch", Ino: folder, Mode: dfs.TypeDir | 0o755},
			&meta.Create{Parent: folder, Name: "f", Ino: folder + 1, Mode: dfs.TypeFile | 0o644},
			&meta.Link{Parent: dfs.RootIno, Name: "outside", Ino: folder + 1},
		} {
			propose(meta.Command{Session: dfs.SessionID(session.Session), Seq: uint64(i + 1), Op: op})
		}
		after := func(c meta.Command, want bool) {
			t.Helper()
			propose(c)
			time.Sleep(40 * time.Second)
			status, err := s.Status(t.Context(), &adminpb.StatusRequest{})
			said := fmt.Sprint(status.GetReasons())
			if err != nil || strings.Contains(said, "SNAPSHOT_INCOMPLETE") != want || strings.Contains(said, "/scratch: 1 in all") != want {
				t.Fatalf("after %T: %s %v", c.Op, said, err)
			}
		}
		after(meta.Command{Op: &meta.PutArea{Ino: folder, Entries: []meta.Entrance{{Folder: folder, Name: "f", Ino: folder + 1}}, Done: true}}, false)
		after(meta.Command{Op: &meta.PutSchedule{Area: folder, Own: true}}, false)
		after(meta.Command{Op: &meta.PutSnapshot{Name: "@2000-01-01T00:00Z"}}, true)
		after(meta.Command{Session: dfs.SessionID(openSession(t, s, 8).Session), Seq: 1, Op: &meta.Unlink{Parent: dfs.RootIno, Name: "outside"}}, false)
	})
}
