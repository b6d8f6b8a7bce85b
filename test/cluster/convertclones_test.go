package cluster

import (
	"fmt"
	"testing"

	"dfs"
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
