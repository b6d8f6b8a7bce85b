package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/mirrorpb"
)

func TestMirrorKnowsOfARunningRestoreAtItsSource(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		u, _ := c.away(t, "A")
		u.deepTree("/top", 60)
		number := c.snapshot("s")
		c.jobIs(c.startTree("/top", removalOf("d")), "done")
		c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			mirrors := mirrorpb.NewMirrorsClient(conn)
			stream, err := adminpb.NewAdminClient(conn).Restore(ctx, &adminpb.RestoreRequest{Target: &adminpb.Target{Path: []byte("/top")}, From: number})
			if err == nil {
				_, err = stream.Recv()
			}
			if err != nil {
				return err
			}
			for round, running := range []bool{true, false} {
				c.until(func(v meta.View) bool { list, _ := v.Entries(meta.RestoreTable, 0, 1); return len(list) > 0 == running })
				held, err := mirrors.Hold(t.Context(), &mirrorpb.HoldRequest{Copy: 8, Follows: true, Create: uint64(1 + round)})
				u.ok("hold", err)
				is(u, "an incomplete round", held.Created.Incomplete(), running)
				_, err = mirrors.Control(t.Context(), &mirrorpb.ControlRequest{Copy: 8, Verb: mirrorpb.ControlRequest_DEMOTE})
				if running != (err != nil) || running && !strings.Contains(fmt.Sprint(err), "snapshot restore") {
					t.Errorf("the restore runs: %v; the demotion: %v", running, err)
				}
			}
			return nil
		}))
	})
}
