package cluster

import (
	"errors"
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
		first, err := b.fs.Open(t.Context(), dfs.Cred{}, ino, oRead) // the leader checks the permission, and registers the file
		b.ok("open", err)
		time.Sleep(3300 * time.Millisecond) // the leader grants no lease right after a conflict
		b.attr(ino)
		first.Release()
		again := b.open(ino, oRead)
		a.set(ino, client.SetAttr{Mode: new(uint32(0o600))})
		a.unlink(dfs.RootIno, "x")
		time.Sleep(5 * time.Second)
		b.holds(again, want)
		again.Release()
		c.Eventually("the file to be freed", func() error {
			st, err := c.Status()
			if err == nil && st.Orphans > 0 {
				return errors.New("it is still there")
			}
			return err
		})
	})
}
