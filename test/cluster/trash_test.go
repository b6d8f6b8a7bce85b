package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/proto/adminpb"
)

func TestFileRemovedWithDirtyBytesIsRestoredWhole(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		b, _ := c.away(t, "B")
		dir := a.mkdir(dfs.RootIno, "dir")
		a.missing(dir, dfs.TrashName)
		c.setTrash(dfs.RootIno, time.Hour)
		a.alone(dir)
		for i, name := range []string{"removed", "replaced", "new"} {
			f := a.file(dir, name)
			a.write(f, content(uint64(i), 70_000), 0)
			f.Release()
		}
		defer a.open(a.find(dir, "replaced"), oRDWR).Release() // so the exclusive lease stays
		a.unlink(dir, "removed")
		a.rename(dir, "new", dir, "replaced", 0)

		trash := b.find(dir, dfs.TrashName)
		b.reads("/dir/.trash/replaced", content(1, 70_000))
		b.rename(trash, "removed", dir, "back", 0)
		b.rename(trash, "replaced", dir, "replaced", 0)
		for _, u := range []user{a, b} {
			u.reads("/dir/back", content(0, 70_000))
			u.reads("/dir/replaced", content(1, 70_000))
			u.reads("/dir/.trash/replaced", content(2, 70_000))
			u.missing(trash, "removed")
		}
		a.unlink(trash, "replaced")
		b.missing(trash, "replaced")
		c.sound()
	})
}

func TestDueFileStaysWhileItIsOpen(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		b, _ := c.away(t, "B")
		c.setTrash(dfs.RootIno, 2*time.Second)
		a.writeFile("/before", content(1, 5000))
		a.writeFile("/after", content(2, 5000))
		before := b.open(b.find(dfs.RootIno, "before"), 0)
		a.unlink(dfs.RootIno, "before")
		a.unlink(dfs.RootIno, "after")
		trash := b.find(dfs.RootIno, dfs.TrashName)
		after := b.open(b.find(trash, "after"), 0)
		time.Sleep(2 * time.Second)
		c.replaceLeader()
		time.Sleep(12 * time.Second)
		b.lists(trash)
		b.holds(before, content(1, 5000))
		b.holds(after, content(2, 5000))
		before.Release()
		after.Release()
		c.Eventually("free files", func() error {
			st, err := c.Status()
			if err == nil && st.Inodes != 1 {
				err = errors.New("inodes are left")
			}
			return err
		})
		c.sound()
	})
}

// The file is open, so the leader cannot free it when its time in the trash is over.
func TestFileThatLeavesTheTrashCountsForNoQuota(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		most := dfs.Use{Bytes: 5000}
		c.setTrash(dfs.RootIno, 5*time.Second)
		c.setQuota(adminpb.Quota_FOLDER, uint64(dfs.RootIno), most)
		a.writeFile("/old", content(1, 5000))
		a.unlink(dfs.RootIno, "old")
		c.setQuota(adminpb.Quota_FOLDER, uint64(dfs.RootIno), most)
		defer a.open(a.find(a.find(dfs.RootIno, dfs.TrashName), "old"), 0).Release()
		a.writeFile("/new", content(2, 5000))
		time.Sleep(15 * time.Second)
		a.lists(a.find(dfs.RootIno, dfs.TrashName))
		is(a, "the use", c.setQuota(adminpb.Quota_FOLDER, uint64(dfs.RootIno), most).Bytes, 5000)
		c.sound()
	})
}

func TestPurgeLeavesNoOldVersion(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		c.setTrash(dfs.RootIno, time.Hour)
		dir := a.mkdir(dfs.RootIno, "dir")
		a.writeFile("/dir/other", []byte("stays"))
		for _, name := range []string{"1", "2"} {
			a.writeFile("/dir/new", []byte("secret "+name))
			a.rename(dir, "new", dir, "password", 0)
			c.snapshot(name)
		}
		a.unlink(dir, "password")
		a.unlink(dir, "other")
		a.rmdir(dfs.RootIno, "dir")
		c.ok(c.asks(func(ctx context.Context, admin adminpb.AdminClient) error {
			reply, err := admin.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte("/dir/password")}})
			if err == nil && (reply.Snapshots != 2 || reply.Trashed != 2 || reply.Inodes != 2) {
				t.Errorf("purged %v", reply)
			}
			return err
		}))
		for _, path := range []string{"/.snapshots/1/dir", "/.snapshots/2/dir", "/.trash/dir"} {
			old, err := a.fs.Stat(t.Context(), path)
			a.ok(path, err)
			list, err := a.fs.ReadDir(t.Context(), root, old.Ino, 0, 10, true)
			if err != nil || len(list.Entries) != 1 || list.Entries[0].Name != "other" {
				t.Errorf("%s has %v: %v", path, list.Entries, err)
			}
			a.missing(old.Ino, "password")
		}
		c.sound()
	})
}

// A kernel opens a file by the inode that it has looked up, which may have lost its name since.
func TestFileThatIsOpenedAfterItsRemovalStays(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		a.fs.SetInvalidator(&attrCache{})
		dir := a.mkdir(dfs.RootIno, "dir")
		a.alone(dir)
		a.writeFile("/dir/f", content(1, 100))
		ino := a.find(dir, "f")
		a.unlink(dir, "f")
		f := a.open(ino, 0)
		defer f.Release()
		time.Sleep(3 * time.Second)
		a.holds(f, content(1, 100))
	})
}

// A signal makes the dfs command ask again, after the leader has restored the file.
func TestRepeatedRestoreFromTheTrashSucceeds(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		c.setTrash(dfs.RootIno, time.Hour)
		a.writeFile("/f", []byte("kept"))
		question, err := proto.Marshal(&adminpb.Question{About: &adminpb.Question_Untrash{Untrash: &adminpb.UntrashRequest{Inodes: []uint64{uint64(a.find(dfs.RootIno, "f"))}}}})
		a.ok("marshal", err)
		a.unlink(dfs.RootIno, "f")
		for range 2 {
			answer, err := a.fs.Ask(t.Context(), root, dfs.RootIno, question)
			reply := &adminpb.UntrashReply{}
			a.ok("restore", errors.Join(err, proto.Unmarshal(answer, reply)))
			is(a, "restored and refused names", [2]uint64{reply.Restored, reply.Refused}, [2]uint64{1, 0})
		}
		a.reads("/f", []byte("kept"))
	})
}

func TestRestoreFromTheTrashTakesWhatFitsTheQuota(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, req := user{t, "A", c.Client()}, &adminpb.UntrashRequest{}
		c.setTrash(dfs.RootIno, time.Hour)
		for _, name := range []string{"too large", "one", "two", "six"} {
			a.writeFile("/"+name, []byte(name))
			req.Inodes = append(req.Inodes, uint64(a.find(dfs.RootIno, name)))
			a.unlink(dfs.RootIno, name)
		}
		c.setQuota(adminpb.Quota_FOLDER, uint64(dfs.RootIno), dfs.Use{Bytes: 8})
		question, err := proto.Marshal(&adminpb.Question{About: &adminpb.Question_Untrash{Untrash: req}})
		a.ok("restore", errors.Join(err, errorOf(a.fs.Ask(t.Context(), root, dfs.RootIno, question))))
		a.lists(dfs.RootIno, "one", "two")
	})
}

// A mount that is limited to the area may read each record of its files as a whole.
func TestFileFromTheTrashSharesNoRecordOverANewBorder(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		c.setTrash(dfs.RootIno, time.Hour)
		dir := a.mkdir(dfs.RootIno, "dir")
		a.alone(dir)
		inside, outside := a.file(dir, "f"), a.file(dfs.RootIno, "secret")
		a.write(inside, []byte("kept"), 0)
		a.write(outside, []byte("secret"), 0)
		a.ok("sync", a.fs.Sync(t.Context()))
		share := func() bool {
			x, y := c.where("/dir/f")[0], c.where("/secret")[0]
			return x.Chunk == y.Chunk && x.Record == y.Record
		}
		is(a, "they share a record at first", share(), true)
		a.unlink(dir, "f")
		a.ok("sync", a.fs.Sync(t.Context()))
		c.setQuota(adminpb.Quota_FOLDER, uint64(dir), dfs.Use{Bytes: 1 << 20})
		question, err := proto.Marshal(&adminpb.Question{About: &adminpb.Question_Untrash{Untrash: &adminpb.UntrashRequest{Inodes: []uint64{uint64(inside.Ino())}}}})
		a.ok("restore", errors.Join(err, errorOf(a.fs.Ask(t.Context(), root, dir, question))))
		is(a, "they share a record", share(), false)
		a.reads("/dir/f", []byte("kept"))
	})
}
