package cluster

import (
	"testing"
	"time"

	"dfs"
	"dfs/client"
)

// A heartbeat reports a close later. Meanwhile the client may have opened the file again, under its lease.
func TestFileThatIsOpenedAgainOutlivesItsName(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
		want := content(1, 1000)
		f := a.file(dfs.RootIno, "x")
		a.put(f, want, 0)
		f.Release()
		ino := b.find(dfs.RootIno, "x")
		b.open(ino, oRead).Release()
		b.attr(ino)
		again, err := b.fs.Open(t.Context(), dfs.Cred{Checked: true}, ino, oRead)
		b.ok("open", err)
		defer again.Release()
		a.set(ino, client.SetAttr{Mode: new(uint32(0o600))})
		a.unlink(dfs.RootIno, "x")
		time.Sleep(time.Minute)
		b.holds(again, want)
		again.Release()
		c.Eventually("the file to be freed", func() error {
			if _, err := a.fs.GetAttr(t.Context(), ino); err == nil {
				return dfs.EEXIST
			}
			return nil
		})
	})
}
