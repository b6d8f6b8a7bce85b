package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/proto/adminpb"

	"dfs"
)

func (c *Cluster) leaveOnAll(bytes int) {
	for _, s := range c.chunks {
		c.leave(s, bytes)
	}
	time.Sleep(10 * time.Second)
}

// mv removes its source if the close of the copy succeeds.
func TestFirstCloseOnFullServersFails(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		c.leaveOnAll(1 << 30)
		f := a.file(dfs.RootIno, "copy")
		defer f.Release()
		a.put(f, content(1, 100), 0)
		is(a, "written back, as the rest can fill in seconds", f.Clean(), true)
		c.leaveOnAll(0)
		a.write(f, content(1, 30_000), 0)
		a.want("close", f.Flush(t.Context()), dfs.ENOSPC)
	})
}

func TestWritesThatWaitForSpaceNeitherOutliveARestoreNorCostTheSession(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		a, good := user{t, "A", c.Client()}, content(1, 2<<20)
		dir := a.mkdir(dfs.RootIno, "d")
		a.writeFile("/d/f", good)
		before, session := c.snapshot("s"), a.fs.Stats().Session
		c.leaveOnAll(0)
		c.ok(c.asks(func(ctx context.Context, admin adminpb.AdminClient) error { // so the leader promises space for 45 s
			return errorOf(admin.FreeSpace(ctx, &adminpb.FreeSpaceRequest{}))
		}))
		f := a.open(a.find(dir, "f"), oRDWR)
		defer f.Release()
		a.write(f, content(2, 2<<20), 0)
		c.ok(c.restore("/d", before))
		c.leaveOnAll(1 << 30)
		a.want("fsync", f.Fsync(t.Context(), false), dfs.ENOSPC)
		a.reads("/d/f", good)
		is(a, "session", a.fs.Stats().Session, session)
	})
}

func TestNewSubvolumeSaysThatItLacksSpace(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		dir := a.mkdir(dfs.RootIno, "d")
		for _, in := range []dfs.Ino{dir, dfs.RootIno} { // they share a record
			f := a.file(in, "f")
			a.put(f, content(1, 5000), 0)
			f.Release()
		}
		a.ok("sync", a.fs.Sync(t.Context()))
		setQuota := func(ctx context.Context, admin adminpb.AdminClient) error {
			r, err := admin.SetQuota(ctx, &adminpb.SetQuotaRequest{Kind: adminpb.Quota_FOLDER, Number: uint64(dir), BytesMax: new(int64(1 << 30))})
			if err == nil && !r.Ready {
				return errors.New("not ready")
			}
			return err
		}
		c.leaveOnAll(0)
		c.Eventually("the refusal", func() error {
			if said := fmt.Sprint(c.asks(setQuota)); !strings.Contains(said, "free some space") {
				return errors.New(said)
			}
			return nil
		})
		c.leaveOnAll(1 << 30)
		c.Eventually("the quota", func() error { return c.asks(setQuota) })
	})
}
