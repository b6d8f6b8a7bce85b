package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

func TestSortedWalkOfALargeFolderTakesFewCalls(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const files = 17_000
		maker := user{t, "maker", c.Client()}
		dir := maker.mkdir(dfs.RootIno, "d")
		for i := range files {
			maker.create(dir, fmt.Sprint(i))
		}
		c.ok(maker.fs.Close())
		u, _ := c.awayBy(t, 100*time.Microsecond, "ls")
		time.Sleep(time.Second)
		u.find(dfs.RootIno, "d")
		for i := range files {
			u.find(dir, fmt.Sprint(i))
		}
		if t.Logf("%d calls", u.fs.Stats().Asked); u.fs.Stats().Asked > files/50 {
			t.Error("want 0.02 for each file at most")
		}
	})
}

func TestPathsIntoASnapshotAreCachedUntilTheyChange(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const files = 300
		dir := c.dataSet(t, 1, files)[0]
		u, admin := user{t, "reader", c.Client()}, user{t, "admin", c.Client()}
		u.fs.SetInvalidator(&attrCache{})
		number := c.folderSnapshot(u.find(dfs.RootIno, "set"), "s")
		time.Sleep(3 * time.Second)
		enter := func() dfs.Attr { return u.lookup(u.find(dir, dfs.SnapshotsLongName), "s") }
		before := u.fs.Stats().Asked
		for i := range files {
			ino := u.find(enter().Ino, fmt.Sprint(i))
			u.want("getxattr", errorOf(u.fs.GetXattr(t.Context(), root, ino, dfs.XattrAccessACL)), dfs.ENODATA)
			u.contents(ino, numbered(i, 0, sampleBytes))
			time.Sleep(time.Millisecond)
		}
		calls := u.fs.Stats().Asked - before
		if t.Logf("%d calls", calls); calls > files/10 {
			t.Error("want 0.1 for each file at most")
		}
		is(u, "the hidden folder", u.lookup(dir, dfs.SnapshotsLongName), admin.lookup(dir, dfs.SnapshotsLongName))
		for _, mode := range []uint32{0o700, 0o755} {
			admin.set(dir, client.SetAttr{Mode: &mode})
			u.attr(dir)
			is(u, "guarded", enter().Flags&dfs.FlagGuarded != 0, mode == 0o700)
		}
		c.ok(c.asks(func(ctx context.Context, admin adminpb.AdminClient) error {
			return errorOf(admin.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte("/set/0/7")}}))
		}))
		u.missing(enter().Ino, "7")
		u.list(enter().Ino)
		ino := u.find(enter().Ino, "0")
		c.removeSnapshot(number)
		u.missing(dir.In(dfs.SlotSnapshots), "s")
		u.want("stat in a removed snapshot", errorOf(u.fs.GetAttr(t.Context(), ino)), dfs.ESTALE)
	})
}

func TestLookupInASnapshotSaysWhichAttributesAFolderLacks(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		dir := c.dataSet(t, 1, 1)[0]
		u := user{t, "reader", c.Client()}
		u.fs.SetInvalidator(&attrCache{})
		set := u.find(dfs.RootIno, "set")
		number := c.folderSnapshot(set, "s")
		enter := func() dfs.Ino { return u.find(u.find(u.find(set, dfs.SnapshotsLongName), "s"), "0") }
		old := enter()
		before := u.fs.Stats().Asked
		for _, name := range []string{dfs.XattrAccessACL, "user.a"} {
			u.want(name, errorOf(u.fs.GetXattr(t.Context(), root, old, name)), dfs.ENODATA)
		}
		is(u, "calls", u.fs.Stats().Asked-before, 0)
		c.removeSnapshot(number)
		c.ok(u.fs.SetXattr(t.Context(), root, dir, "user.a", []byte("x"), 0))
		c.folderSnapshot(set, "s")
		c.ok(errorOf(u.fs.GetXattr(t.Context(), root, enter(), "user.a")))
	})
}
