package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

// limit sets limits, and waits until they hold.
func (c *Cluster) limit(req *adminpb.SetQuotaRequest) *adminpb.Quota {
	c.t.Helper()
	for reply := (&adminpb.SetQuotaReply{}); ; time.Sleep(pollInterval) {
		c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) (err error) {
			reply, err = a.SetQuota(ctx, req)
			return err
		}))
		if reply.Ready {
			return reply.Quota
		}
	}
}

func (u user) isRefused(what string, f *client.File, off int64) {
	u.t.Helper()
	_, err := f.Write(u.t.Context(), []byte{1}, off)
	u.want(what, err, dfs.EDQUOT)
}

func TestSoftLimitHoldsAfterItsGraceTime(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		const alice = 1000
		c.limit(&adminpb.SetQuotaRequest{Kind: adminpb.Quota_DEFAULT_USER, BytesMax: new(int64(1 << 20)), BytesSoft: new(int64(1000)), GraceSeconds: new(int64(40))})
		f := a.file(dfs.RootIno, "f")
		defer f.Release()
		a.set(f.Ino(), client.SetAttr{UID: new(uint32(alice))})
		a.syncs(f, content(1, 2000), 0)
		hers := &adminpb.SetQuotaRequest{Kind: adminpb.Quota_USER, Number: alice}
		end := c.limit(hers).BytesGraceEnd
		if left := end - time.Now().Unix(); left < 30 || left > 40 {
			t.Fatalf("%d seconds of grace", left)
		}
		c.replaceLeader()
		a.syncs(f, content(1, 2000), 2000)
		is(a, "the end of the grace time under the next leader", c.limit(hers).BytesGraceEnd, end)
		a.syncs(f, content(1, 10), 4000) // the mount has a grant when the time ends
		time.Sleep(time.Until(time.Unix(end+2, 0)))
		a.isRefused("a write after the grace time", f, 5000)
		st, err := c.Status()
		c.ok(err)
		a.mentions(reasons(st), "QUOTA_SOFT")
		a.set(f.Ino(), client.SetAttr{Size: new(uint64(1000))})
		a.syncs(f, content(2, 5000), 1000)
		if next := c.limit(hers).BytesGraceEnd; next < end+40 {
			t.Errorf("the second grace time ends %d seconds after the first", next-end)
		}
		c.sound()
	})
}

func TestRemovedFileCountsUntilItIsClosed(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		most := dfs.Use{Bytes: 5000}
		used := func() int64 { return c.setQuota(adminpb.Quota_FOLDER, uint64(dfs.RootIno), most).Bytes }
		c.setTrash(dfs.RootIno, time.Hour)
		early := a.file(dfs.RootIno, "early")
		a.unlink(dfs.RootIno, "early")
		used()
		log := a.file(dfs.RootIno, "log")
		a.syncs(log, content(1, 2000), 0)
		a.unlink(dfs.RootIno, "log")
		a.syncs(early, content(2, 1000), 0)
		c.replaceLeader()
		a.syncs(log, content(3, 2000), 2000)
		a.isRefused("a write to a removed file", log, 4000)
		a.isRefused("a write to a file that was removed before the quota", early, 1000)
		is(a, "the use", used(), 5000)
		c.sound()
		log.Release()
		early.Release()
		a.writeFile("/new", content(4, 5000))
		a.reads("/.dfs-trash/early", content(2, 1000))

		// A file that a user frees from the trash, and keeps open.
		a.unlink(dfs.RootIno, "new")
		is(a, "the use of a full trash", used(), 0)
		trash := a.find(dfs.RootIno, dfs.TrashLongName)
		defer a.open(a.find(trash, "new"), 0).Release()
		a.unlink(trash, "new")
		is(a, "the use of a freed file", used(), 5000)
		c.sound()
	})
}

func TestSilentMountWithAGrantKeepsItsSession(t *testing.T) {
	inMemory(t, Options{Masters: 1, SessionTTL: 30 * time.Second, Wires: lagging(timesLag)}, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		b, wire := c.away(t, "B")
		c.setQuota(adminpb.Quota_USER, 0, dfs.Use{Bytes: 80_000})
		f, g := a.file(a.mkdir(dfs.RootIno, "a"), "f"), b.file(b.mkdir(dfs.RootIno, "b"), "g")
		defer f.Release()
		defer g.Release()
		b.syncs(g, []byte{1}, 0)
		session := b.fs.Stats().Session
		wire.cut(true)
		a.put(f, content(1, 79_999), 0)
		wire.mend()
		time.Sleep(10 * time.Second)
		b.isRefused("a write under the old grant", g, 1)
		is(b, "the session", b.fs.Stats().Session, session)
	})
}

func TestNewQuotaWaitsOnlyForMountsThatItConcerns(t *testing.T) {
	inMemory(t, Options{Masters: 1, SessionTTL: 30 * time.Second, Wires: lagging(timesLag)}, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		b, wire := c.away(t, "B")
		outer := a.mkdir(dfs.RootIno, "outer")
		inner := a.mkdir(outer, "inner")
		a.ok("sync", a.fs.Sync(t.Context()))
		c.setQuota(adminpb.Quota_FOLDER, uint64(inner), dfs.Use{Files: 100})
		f := a.file(inner, "f")
		defer f.Release()
		a.syncs(f, content(1, 100), 0)
		var volumes []dfs.Ino
		for i := range 20 {
			volumes = append(volumes, a.mkdir(dfs.RootIno, fmt.Sprint(i)))
		}
		a.ok("sync", a.fs.Sync(t.Context()))
		c.setQuota(adminpb.Quota_FOLDER, uint64(outer), dfs.Use{Bytes: 100})
		a.isRefused("a write under a grant from before the outer quota", f, 100)

		b.writeFile("/elsewhere", []byte{1})
		b.ok("sync", b.fs.Sync(t.Context()))
		wire.cut(true)
		defer wire.mend()
		began := time.Now()
		for _, folder := range volumes {
			c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
				reply, err := a.SetQuota(ctx, &adminpb.SetQuotaRequest{Kind: adminpb.Quota_FOLDER, Number: uint64(folder), FilesMax: new(int64(5))})
				if err == nil && (!reply.Ready || reply.Quota.Files != 1) {
					err = errors.New("a quota on an empty folder needs a second request")
				}
				return err
			}))
		}
		if took := time.Since(began); took > 4*time.Second {
			t.Errorf("the quotas took %v beside a silent mount", took)
		}
	})
}

func TestOnlyFoldersAndOwnersWithARulePay(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		docs, build := a.mkdir(dfs.RootIno, "docs"), a.mkdir(dfs.RootIno, "build")
		c.setTrash(docs, time.Hour)
		c.setQuota(adminpb.Quota_USER, 1000, dfs.Use{Bytes: 10})
		a.alone(build)
		temporary := func(name string, uid uint32) error {
			a.missing(build, name)
			f := a.file(build, name)
			a.write(f, content(1, 5000), 0)
			_, err := a.fs.SetAttr(t.Context(), root, f.Ino(), client.SetAttr{UID: &uid})
			f.Release()
			a.unlink(build, name)
			return err
		}
		a.ok("chown", temporary("first", 7))
		began := time.Now()
		for range 10 {
			a.ok("chown", temporary("first", 7))
		}
		is(a, "the wait for the cluster", time.Since(began), 0)
		c.setQuota(adminpb.Quota_USER, 7, dfs.Use{Bytes: 10})
		a.want("chown to a user with a new quota", temporary("last", 7), dfs.EDQUOT)
	})
}

func TestLastSaveOfAnOldFileIsInTheTrash(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		dir := a.mkdir(dfs.RootIno, "dir")
		c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
			_, err := a.SetTrash(ctx, &adminpb.SetTrashRequest{Ino: uint64(dir), Rule: &adminpb.TrashRule{KeepSeconds: 1000}})
			return err
		}))
		a.writeFile("/dir/thesis", []byte("monday"))
		time.Sleep(dfs.TrashAge * time.Second)
		a.alone(dir)
		a.unlink(dir, "thesis")
		f := a.file(dir, "thesis")
		a.write(f, []byte("friday"), 0) // and not synced
		f.Release()
		a.unlink(dir, "thesis")
		a.reads("/dir/.dfs-trash/thesis", []byte("friday"))
	})
}

func TestRestoreNamesTheLimitsOfRenamedFolders(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		top := a.mkdir(dfs.RootIno, "top")
		limit := func(folder dfs.Ino) {
			a.ok("sync", a.fs.Sync(t.Context()))
			c.setQuota(adminpb.Quota_FOLDER, uint64(folder), dfs.Use{Bytes: 1000})
			c.setTrash(folder, time.Hour)
		}
		limit(a.mkdir(top, "swapped"))
		later := a.mkdir(top, "later")
		number := c.snapshot("s")
		limit(later)
		a.rename(top, "later", top, "renamed", 0)
		a.rename(top, "swapped", dfs.RootIno, "old", 0)
		a.mkdir(top, "swapped")
		lost := []string{"/top/swapped is another folder today, without the quota of then, and certificates", "/top/swapped is another folder today, without the trash rule"}
		a.mentions(c.plan(&adminpb.Target{Folder: uint64(top)}, number), append(lost, "/top/renamed is removed with its quota", "/top/renamed is removed with its trash rule")...)
		a.mentions(c.plan(&adminpb.Target{Path: []byte("/top/swapped")}, number), lost...)
	})
}
