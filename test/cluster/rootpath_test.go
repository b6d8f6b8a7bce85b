package cluster

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"dfs"
	"dfs/proto/adminpb"
)

func TestPathFromTheRootSeesUnsentNames(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		for name, find := range map[string]func(context.Context, adminpb.AdminClient, string) (uint64, error){
			"path": func(ctx context.Context, admin adminpb.AdminClient, path string) (uint64, error) {
				r, err := admin.Where(ctx, &adminpb.WhereRequest{Path: path})
				return r.GetIno(), err
			},
			"target": func(ctx context.Context, admin adminpb.AdminClient, path string) (uint64, error) {
				target := &adminpb.Target{Path: []byte(path)}
				_, limitErr := admin.LimitHistory(ctx, &adminpb.LimitHistoryRequest{Target: target, Bytes: 1 << 30})
				r, err := admin.Snapshots(ctx, &adminpb.SnapshotsRequest{Target: target})
				return r.GetArea(), errors.Join(limitErr, err)
			},
		} {
			dir := a.mkdir(dfs.RootIno, name)
			a.alone(dir)
			a.mkdir(a.mkdir(dir, "d"), "sub")
			a.ok("sync", a.fs.Sync(t.Context()))
			a.rename(dir, "d", dir, "old", 0)
			want := a.mkdir(a.mkdir(dir, "d"), "sub")
			var got uint64
			a.ok(name, c.Call(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
				got, err = find(ctx, adminpb.NewAdminClient(conn), "/"+name+"/d/sub")
				return err
			}))
			is(a, "the folder at a "+name, dfs.Ino(got), want)
		}
	})
}
