package cluster

import (
	"testing"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

func TestMovedDataCountsOnce(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		u.writeFile("/f", content(1, 5000))
		use := func() dfs.Use { return c.setQuota(adminpb.Quota_FOLDER, uint64(dfs.RootIno), roomy) }
		before, f := use(), u.find(dfs.RootIno, "f")
		_, list := c.rowsOf(f)
		c.ok(client.Packer{FS: u.fs}.CopyBytes(t.Context(), []dfs.FileExtent{{Ino: f, Extent: list[0]}}, func(holder dfs.Ino) error {
			copied, _ := c.recordsOf(holder)
			is(u, "the copied bytes", copied, 5000)
			is(u, "the use beside the copy", use(), before)
			return nil
		}))
		c.sound()
	})
}
