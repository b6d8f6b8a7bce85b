package cluster

import (
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/internal/disk"
	"dfs/proto/adminpb"
)

func TestRewritesCostNoRedundancy(t *testing.T) {
	refuses := func(err error) func(*Cluster) func() {
		return func(c *Cluster) func() {
			return c.Disk("chunk-3").Fail(disk.Rule{Op: disk.OpWrite, Path: "chunks/*/*", Err: err})
		}
	}
	for name, fail := range map[string]func(*Cluster) (mend func()){
		"full": refuses(syscall.ENOSPC), "failing": refuses(syscall.EIO),
		"down": func(c *Cluster) func() { c.Kill("chunk-3"); return func() { c.Restart("chunk-3") } },
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, packing(0), func(t *testing.T, c *Cluster) {
				ec, err := dfs.EC(2, 1)
				c.ok(err)
				files := map[string][]byte{"/dir/converted": content(1, 9000), "/packed": {1}, "/scattered": content(2, 1000)}
				c.setSetting("defrag-rate", "0")
				c.briefly(t, func(u user) {
					dir, f := u.mkdir(dfs.RootIno, "dir"), u.file(dfs.RootIno, "scattered")
					for off := 900; off >= 0; off -= 100 {
						u.syncs(f, files["/scattered"][off:off+100], int64(off))
					}
					u.writeFile("/dir/converted", files["/dir/converted"])
					u.writeFile("/packed", files["/packed"])
					u.writeFile("/goes", content(3, 1<<20))
					u.ok("policy", u.fs.SetPolicy(t.Context(), root, dir, ec))
				})
				old, mend := c.where("/packed")[0].Chunk, fail(c)
				c.setSetting("defrag-rate", "")
				c.briefly(t, func(u user) { u.writeFile("/goes", nil) })
				job := c.startJob("/dir")
				time.Sleep(15 * time.Second)
				for name := range files {
					if c.where(name)[0].Chunk != old {
						t.Errorf("%s is rewritten on two servers", name)
					}
				}
				user{t: t}.mentions(c.jobIs(job, "waits").Text, "would lose redundancy")
				mend()
				time.Sleep(20 * time.Second)
				c.jobIs(job, "done")
				c.awaitServer("chunk-1", "to pack", func(*adminpb.Server) bool { return c.where("/packed")[0].Chunk != old })
				c.readAll(files)
			})
		})
	}
}
