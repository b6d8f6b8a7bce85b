package cluster

import (
	"context"
	"fmt"
	"strconv"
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

// pack reads a folder of a data set as tar does on a mount: first all names, of which only the first part has attributes.
func (u user) pack(dir dfs.Ino) {
	var entries []dfs.Entry
	for cookie, end := uint64(0), false; !end; cookie = entries[len(entries)-1].Cookie {
		list, err := u.fs.ReadDir(u.t.Context(), root, dir, cookie, 200, cookie == 0)
		u.ok("list", err)
		entries, end = append(entries, list.Entries...), list.End
	}
	for _, e := range entries {
		i, err := strconv.Atoi(e.Name)
		u.ok("name", err)
		u.contents(u.find(dir, e.Name), numbered(i, 0, sampleBytes))
	}
}

func TestPackingALargeFolderOfASnapshotTakesFewCalls(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const files = 600
		dir := c.dataSet(t, 1, files)[0]
		u := user{t, "tar", c.Client()}
		u.fs.SetInvalidator(&attrCache{})
		c.folderSnapshot(u.find(dfs.RootIno, "set"), "s")
		time.Sleep(3 * time.Second)
		u.pack(u.find(u.find(dir, dfs.SnapshotsLongName), "s"))
		if t.Logf("%d calls", u.fs.Stats().Asked); u.fs.Stats().Asked > files/10 {
			t.Error("want 0.1 for each file at most")
		}
	})
}

func TestPackingATreeBeyondTheCacheTakesFewCalls(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const folders, each = 60, 50
		dirs := c.dataSet(t, folders, folders*each)
		u, _ := c.frugal(t, "tar")
		for i := range folders {
			u.pack(dirs[i*23%folders]) // in another order than they were made in
			time.Sleep(time.Millisecond)
		}
		if t.Logf("%d calls", u.fs.Stats().Asked); u.fs.Stats().Asked > folders*each/5 {
			t.Error("want 0.2 for each file at most")
		}
		listed := u.list(dirs[0])["0"].Ino
		other := user{t, "writer", c.Client()}
		f := other.open(listed, oWrite)
		c.ok(errorOf(f.Write(t.Context(), numbered(0, 1, sampleBytes), 0)))
		u.contents(listed, numbered(0, 1, sampleBytes))
	})
}

// A kernel lists a folder until it gets no entry, and a mount must know whether the folder is guarded.
func TestListingASmallFolderOfASnapshotTakesOneCall(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		dirs := c.dataSet(t, 2, 10)
		u := user{t, "reader", c.Client()}
		u.fs.SetInvalidator(&attrCache{})
		set := u.find(dfs.RootIno, "set")
		c.folderSnapshot(set, "s")
		top := u.find(u.find(set, dfs.SnapshotsLongName), "s")
		u.list(top)
		u.set(dirs[1], client.SetAttr{Mode: new(uint32(0o700))})
		for i, dir := range dirs {
			before := u.fs.Stats().Asked
			list, err := u.fs.ReadDir(t.Context(), root, dir.In(top.Slot()), 0, 100, true)
			c.ok(err)
			rest, err := u.fs.ReadDir(t.Context(), root, dir.In(top.Slot()), list.Entries[4].Cookie, 100, true)
			c.ok(err)
			is(u, "the end", rest.End && len(rest.Entries) == 0 && rest.Parent == list.Parent, true)
			is(u, "unguarded", list.Unguarded, i == 0)
			is(u, "calls", u.fs.Stats().Asked-before, 1)
		}
	})
}

func TestTreeOfSmallFoldersInASnapshotTakesFewCalls(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const folders, files = 200, 800
		c.dataSet(t, folders, files)
		c.folderSnapshot(dfs.RootIno, "s")
		for _, program := range []string{"tar", "cat"} {
			u := user{t, program, c.Client()}
			u.fs.SetInvalidator(&attrCache{})
			time.Sleep(3 * time.Second)
			top := u.find(u.find(u.find(dfs.RootIno, "set"), dfs.SnapshotsLongName), "s")
			if program == "tar" {
				u.list(top)
			}
			for d := range folders {
				dir := u.find(top, fmt.Sprint(d))
				u.want("getxattr", errorOf(u.fs.GetXattr(t.Context(), root, dir, dfs.XattrAccessACL)), dfs.ENODATA)
				if program == "tar" {
					u.pack(dir)
				}
				for i := d; i < files; i += folders {
					u.contents(u.find(dir, fmt.Sprint(i)), numbered(i, 0, sampleBytes))
				}
			}
			if t.Logf("%s: %d calls", program, u.fs.Stats().Asked); u.fs.Stats().Asked > files/10 {
				t.Error("want 0.1 for each file at most")
			}
		}
	})
}

func TestFoldersOfASnapshotThatWereListedAheadCloseAtOnce(t *testing.T) {
	type tree struct{ private, set, dir, sub dfs.Ino }
	closed := client.SetAttr{Mode: new(uint32(0o700))}
	for name, change := range map[string]func(user, tree){
		"chmod":       func(u user, at tree) { u.set(at.dir, closed) },
		"chmod below": func(u user, at tree) { u.set(at.sub, closed) },
		"chown":       func(u user, at tree) { u.set(at.dir, client.SetAttr{UID: new(uint32(7))}) },
		"mv":          func(u user, at tree) { u.rename(at.set, "5", at.private, "5", 0) },
		"mv above":    func(u user, at tree) { u.rename(dfs.RootIno, "set", at.private, "set", 0) },
	} {
		for _, by := range []string{"reader", "other"} {
			t.Run(name+" by "+by, func(t *testing.T) {
				inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
					dirs := c.dataSet(t, 6, 6)
					u, maker, other := user{t, "reader", c.Client()}, user{t, "maker", c.Client()}, user{t, "other", c.Client()}
					at := tree{maker.mkdir(dfs.RootIno, "private"), maker.find(dfs.RootIno, "set"), dirs[5], maker.mkdir(dirs[5], "sub")}
					maker.set(at.private, closed)
					c.ok(maker.fs.Close())
					c.folderSnapshot(dfs.RootIno, "s")
					u.fs.SetInvalidator(&attrCache{})
					time.Sleep(time.Second) // until the session has attached, and gets leases
					top := u.find(u.find(at.set, dfs.SnapshotsLongName), "s")
					u.list(top)
					u.list(dirs[0].In(top.Slot()))
					u.list(dirs[1].In(top.Slot()))
					look := func(u user) string {
						old := at.dir.In(top.Slot())
						attr := u.attr(old)
						list, err := u.fs.ReadDir(t.Context(), root, old, 0, 100, true)
						return fmt.Sprint(attr, list, err, u.lookup(top, "5"), u.lookup(old, "sub"))
					}
					asked := u.fs.Stats().Asked
					before := look(u)
					is(u, "calls", u.fs.Stats().Asked-asked, 0)
					change(map[string]user{"reader": u, "other": other}[by], at)
					after := look(u)
					is(u, "changed", after != before, true)
					is(u, "the folder", after, look(other)) // which has no kernel, and so caches no snapshot
				})
			})
		}
	}
}
