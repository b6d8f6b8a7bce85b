package cluster

import (
	"fmt"
	"testing"
	"time"

	"dfs"
	"dfs/meta"
)

func TestClonesThatAreConvertedOneByOneStayShared(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u, data := user{t, "A", c.Client()}, content(1, 1<<20+100)
		u.writeFile("/image", data)
		ec, _ := dfs.EC(2, 1)
		var files []dfs.Ino
		for i := range 3 {
			dir := u.mkdir(dfs.RootIno, fmt.Sprint(i))
			u.writeFile(fmt.Sprint("/", i, "/own"), content(2, 100))
			c.jobIs(c.startTree(fmt.Sprint("/", i), cloneOf("/image", "f")), "done")
			u.ok("policy", u.fs.SetPolicy(t.Context(), root, dir, ec))
			files = append(files, u.find(dir, "f"))
		}
		for i := range files {
			dir := fmt.Sprint("/", i)
			is(u, "another job has converted unshared bytes", c.layoutsOf(dir + "/own")[ec], false)
			c.jobIs(c.startJob(dir), "done")
			is(u, "the layouts", fmt.Sprint(c.layoutsOf(dir+"/f")), fmt.Sprint(map[dfs.Layout]bool{ec: true}))
			u.reads(dir+"/f", data)
		}
		all, one := c.recordsOf(files...)
		is(u, "the bytes of all clones", all, one)
		is(u, "a file with another policy is converted", c.layoutsOf("/image")[ec], false)
		c.sound()
	})
}

func TestScratchCloneTakesNoCopyFromTheSnapshotOfItsSource(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		scratch := u.mkdir(dfs.RootIno, "scratch")
		u.writeFile("/f", content(1, 5000))
		source, number := u.find(dfs.RootIno, "f"), c.snapshot("s")
		c.jobIs(c.startTree("/scratch", cloneOf("/f", "f")), "done")
		u.unlink(dfs.RootIno, "f")
		one, _ := dfs.ParseLayout("copies=1")
		u.ok("policy", u.fs.SetPolicy(t.Context(), root, scratch, one))
		time.Sleep(10 * time.Second) // until the source is freed
		c.jobIs(c.startJob("/scratch"), "done")
		c.inspect(func(v meta.View) error {
			list, _, err := v.At(number).Extents(source, 0, 1)
			is(u, "the snapshot has its copies", len(list) == 1 && list[0].Chunk.Layout() == dfs.DefaultLayout, true)
			return err
		})
	})
}

func TestFileWithManyNamesIsConvertedOnce(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u, data := user{t, "A", c.Client()}, content(1, 100000)
		dir := u.mkdir(dfs.RootIno, "d")
		u.writeFile("/d/f", data)
		for i := range 8 {
			u.link(u.find(dir, "f"), dir, fmt.Sprint(i))
		}
		ec, _ := dfs.EC(2, 1)
		u.ok("policy", u.fs.SetPolicy(t.Context(), root, dir, ec))
		is(u, "the moved bytes", c.jobIs(c.startJob("/d"), "done").Done, uint64(len(data)))
		u.reads("/d/f", data)
	})
}

func TestNoCloneClaimsMoreRedundancyThanItsBytesHave(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		u.writeFile("/image", content(1, 5000))
		two, _ := dfs.ParseLayout("copies=2")
		for _, name := range []string{"a", "b"} {
			u.ok("policy", u.fs.SetPolicy(t.Context(), root, u.mkdir(dfs.RootIno, name), two))
			c.jobIs(c.startTree("/"+name, cloneOf("/image", "f")), "done")
		}
		before, err := u.fs.Stat(t.Context(), "/b/f")
		c.ok(err)
		c.jobIs(c.startJob("/a"), "done")
		for _, path := range []string{"/image", "/a/f", "/b/f"} {
			a, err := u.fs.Stat(t.Context(), path)
			c.ok(err)
			is(u, "the layouts of "+path, fmt.Sprint(c.layoutsOf(path)), fmt.Sprint(map[dfs.Layout]bool{a.Layout: true}))
			is(u, "its ctime has changed", a.Ino == before.Ino && a.Ctime != before.Ctime, false)
		}
		c.sound()
	})
}
