package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"dfs"
	"dfs/meta"
	"dfs/proto/adminpb"
)

func TestTrailsLastAsLongAsTheirFiles(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		u.writeFile("/old", []byte("secret"))
		c.snapshot("s")
		top := u.mkdir(dfs.RootIno, "top")
		u.writeFile("/new", []byte("no snapshot has this"))
		for _, name := range []string{"old", "new"} {
			u.ok("rename", u.fs.Rename(t.Context(), root, dfs.RootIno, name, top, name, 0))
			u.unlink(top, name)
		}
		u.rmdir(dfs.RootIno, "top")
		time.Sleep(11 * time.Minute)
		is(u, "trails of the old file, its folder and the root", c.entriesIn(meta.TrailTable), 3)
		c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
			r, err := a.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte("/top/old")}})
			is(u, "purged files and snapshots", fmt.Sprint(r.GetInodes(), r.GetSnapshots()), "1 1")
			return err
		}))
		time.Sleep(10 * time.Minute)
		is(u, "trails after the purge", c.entriesIn(meta.TrailTable), 1)
		c.sound()
	})
}
