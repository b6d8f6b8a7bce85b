package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"

	"dfs"
	"dfs/client"
	"dfs/meta"
	"dfs/proto/adminpb"
)

// smallFiles makes /top with 3 folders of 2 subfolders, which have so many files of 600 bytes each.
func (u user) smallFiles(files int) (top dfs.Ino) {
	top = u.mkdir(dfs.RootIno, "top")
	for i := range 3 {
		upper := u.mkdir(top, fmt.Sprint(i))
		for j := range 2 {
			lower := u.mkdir(upper, fmt.Sprint(j))
			for name := range files {
				f := u.file(lower, fmt.Sprint(name))
				u.write(f, content(uint64(name), 600), 0)
				f.Release()
			}
		}
	}
	u.ok("sync", u.fs.Sync(u.t.Context()))
	return top
}

func TestRestoreCountsTheNamesThatItPassesOver(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const files = 300
		u := user{t, "A", c.Client()}
		top := u.smallFiles(files)
		number := c.snapshot("s")
		for name := range files - 10 { // more than a page
			u.unlink(u.find(u.find(top, "0"), "1"), fmt.Sprint(name))
		}
		u.writeFile("/top/1/0/7", []byte("today"))
		u.writeFile("/top/1/new", nil)
		var last *adminpb.RestoreReply
		c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
			stream, err := a.Restore(ctx, &adminpb.RestoreRequest{Target: &adminpb.Target{Folder: uint64(top)}, From: number})
			for err == nil {
				var reply *adminpb.RestoreReply
				if reply, err = stream.Recv(); err == nil {
					last = reply
				}
			}
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}))
		is(u, "restored, removed, unchanged", [...]uint64{last.Restored, last.Removed, last.Unchanged}, [...]uint64{files - 9, 1, 9 + 5*files + 9})
		u.reads("/top/1/0/7", content(7, 600))
		is(u, "the next plan", c.plan(&adminpb.Target{Folder: uint64(top)}, number), "")
	})
}

func TestSecondRestoreChangesNothing(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		top := u.smallFiles(20)
		inner := u.find(top, "1")
		first := c.snapshot("first")
		lower := u.find(inner, "0")
		for name := range 20 {
			u.unlink(lower, fmt.Sprint(name))
		}
		u.rmdir(inner, "0")
		c.setQuota(adminpb.Quota_FOLDER, uint64(inner), dfs.Use{Files: 1000}) // so the restore has to move the bytes of the copies
		target := &adminpb.Target{Folder: uint64(inner)}
		c.ok(c.restore("top/1", first))
		is(u, "the next plan", c.plan(target, first), "")

		before := [...]dfs.Attr{u.attr(inner), u.attr(u.find(inner, "0"))}
		c.ok(c.restore("top/1", first))
		is(u, "the folders", [...]dfs.Attr{u.attr(inner), u.attr(u.find(inner, "0"))}, before)

		// A copy of a copy is its original too, and one that was written is not, whatever its size and mtime say.
		second := c.snapshot("second")
		u.unlink(u.find(inner, "0"), "3")
		c.ok(c.restore("top/1", second))
		is(u, "the plan for a copy of a copy", c.plan(target, first), "")
		was := u.attr(u.find(u.find(inner, "0"), "7"))
		u.writeFile("/top/1/0/7", content(8, 600))
		_, err := u.fs.SetAttr(t.Context(), dfs.Cred{}, was.Ino, client.SetAttr{Mtime: &was.Mtime})
		u.ok("utime", err)
		c.ok(c.restore("top/1", first))
		u.reads("/top/1/0/7", content(7, 600))
	})
}

func TestFirstQuotaMovesOnlyBytesThatShareARecordWithOthers(t *testing.T) {
	var moves atomic.Int32
	inMemory(t, Options{Masters: 1, Gathering: func(context.Context) error { moves.Add(1); return nil }}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		top := u.smallFiles(50)
		before := c.logIndex()
		is(u, "the use", c.setQuota(adminpb.Quota_FOLDER, uint64(top), dfs.Use{Files: 1000}), dfs.Use{Bytes: 300 * 600, Files: 310})
		is(u, "moves", moves.Load(), 0)
		if n := c.logIndex() - before; n > 20 {
			t.Errorf("%d entries of the log", n)
		}

		inner := u.find(top, "1")
		c.setQuota(adminpb.Quota_FOLDER, uint64(inner), dfs.Use{Files: 1000})
		subvolumes := map[[2]uint64]dfs.Ino{} // by record
		c.inspect(func(v meta.View) error {
			return v.EachExtent(func(ino dfs.Ino, e dfs.Extent) error {
				a, err := v.GetAttr(ino)
				record := [2]uint64{uint64(e.Chunk), uint64(e.Record)}
				if other, has := subvolumes[record]; has && other != a.Area {
					err = fmt.Errorf("the subvolumes %d and %d share a record", other, a.Area)
				}
				subvolumes[record] = a.Area
				return err
			})
		})
		u.reads("/top/1/0/7", content(7, 600))
	})
}
