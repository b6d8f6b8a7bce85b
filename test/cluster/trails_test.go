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

// Without a trash, only trails know the files between the first and the last.
func TestPurgeNamesWhatSavesReplacedUnderEarlierNames(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		mv := func(from, to string) {
			u.ok("rename", u.fs.Rename(t.Context(), root, dfs.RootIno, from, dfs.RootIno, to, 0))
			time.Sleep(time.Millisecond)
		}
		save := func(name string) {
			u.writeFile("/temporary", []byte("secret"))
			mv("temporary", name)
		}
		purge := func(path string) error {
			return c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
				return errorOf(a.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte(path)}}))
			})
		}
		save("old")
		c.snapshot("s")
		for _, step := range [][2]string{{"old", "middle"}, {"middle", "new"}} {
			save(step[0])
			save(step[0])
			mv(step[0], step[1])
		}
		save("new")
		for range 20 {
			save("old")
			mv("old", "spool")
			u.unlink(dfs.RootIno, "spool")
		}
		time.Sleep(11 * time.Minute)
		is(u, "the reuse of a name leaves many trails", c.entriesIn(meta.TrailTable) > 6, false)
		u.mentions(fmt.Sprint(purge("/new")), `/old`)
		c.ok(purge("/old"))
		c.ok(purge("/new"))
		c.sound()
	})
}
