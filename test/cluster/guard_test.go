package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/internal/disk"
	"dfs/proto/adminpb"
	"dfs/proto/volumepb"
)

// stopDeletions gives the guard a doubt. Any would do: this one needs no damage.
func (c *Cluster) stopDeletions() (resume func()) {
	c.SetClocks(time.Hour, "master-1")
	c.awaitStatus("DELETIONS_STOPPED")
	return func() { c.SetClocks(0, "master-1") }
}

// goesOnlyAfter fails if something goes before resume, or stays after it.
func (c *Cluster) goesOnlyAfter(resume func(), gone func() bool) {
	c.t.Helper()
	if time.Sleep(12 * time.Second); gone() {
		c.t.Fatal("it has gone while deletions were stopped")
	}
	resume()
	c.Eventually("deletion", func() error {
		if time.Sleep(time.Second); !gone() {
			return errors.New("it is still there")
		}
		return nil
	})
}

func TestGuardKeepsDeadChunksAndRecords(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		twoChunks(t, c)
		freesOnlyAfter(t, c, c.stopDeletions())
	})
}

func TestGuardKeepsFragmentsThatHaveMoved(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.briefly(t, func(u user) { u.writeFile("/f", content(1, 100)) })
		resume := c.stopDeletions()
		added := c.AddChunkServer()
		c.Eventually("a drain", func() error { return c.setServer("chunk-1", adminpb.SetServerRequest_DRAIN) })
		c.awaitStatus("SERVER_DRAINED")
		is(user{t: t}, "fragments on the new server", len(c.ChunkServer(added).Store().Chunks()), 1)
		c.goesOnlyAfter(resume, func() bool { return c.fragments() == 3 })
	})
}

func TestGuardKeepsTrashAndSnapshotsThatAreDue(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		resume := c.stopDeletions()
		left := c.freshHistory(t, time.Second)
		historyAfter(t, 10*time.Second, left, true)
		resume()
		historyAfter(t, 10*time.Second, left, false)
	})
}

func TestGuardKeepsSnapshotsOfAFolder(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		resume, u := c.stopDeletions(), user{t, "A", c.Client()}
		dir := u.mkdir(dfs.RootIno, "dir")
		c.folderSchedule(dir, &adminpb.Schedule{EveryNanos: int64(time.Second)})
		for i := range 3 {
			u.writeFile("/dir/f", content(uint64(i), 100))
			time.Sleep(2 * time.Second)
		}
		c.goesOnlyAfter(resume, func() bool { return len(c.ownSnapshots(dir)) < 3 })
	})
}

func TestGuardKeepsHistoryInAShortage(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		gone := c.largeTrash(t)
		resume := c.stopDeletions()
		for _, s := range c.chunks {
			c.leave(s, 0)
		}
		time.Sleep(10 * time.Minute) // the shortage could pass
		c.goesOnlyAfter(resume, gone)
	})
}

func TestGuardKeepsOlderCopiesOfTheMetadata(t *testing.T) {
	guarded(t, Options{BackupEvery: time.Second}, func(t *testing.T, c *Cluster) {
		c.setSetting("backup-keep", "1")
		resume, s := c.stopDeletions(), c.chunks[0]
		first := c.newestCopy(s)
		c.goesOnlyAfter(resume, func() bool {
			c.briefly(t, func(user) {})
			c.newestCopy(s)
			return errorOf(s.fs.Stat(first)) != nil
		})
	})
}

func TestGuardKeepsTheTrashOfARemovedVolume(t *testing.T) {
	volumesTest(t, Options{Masters: 1}, func(t *testing.T, c *Cluster, k *controller) {
		before := fmt.Sprint(c.fileRows())
		v := k.create(&volumepb.CreateVolumeRequest{Name: "v", Bytes: 1 << 20, Trash: "7d, all"})
		a := k.pod(t, v.Id, "a")
		a.create(a.fs.Root(), "f")
		a.unlink(a.fs.Root(), "f")
		c.ok(a.fs.Close())
		resume := c.stopDeletions()
		k.delete(v.Id)
		c.goesOnlyAfter(resume, func() bool { return fmt.Sprint(c.fileRows()) == before })
	})
}

// largeTrash puts most bytes of the cluster into the trash.
func (c *Cluster) largeTrash(t *testing.T) (gone func() bool) {
	c.setTrash(dfs.RootIno, 30*24*time.Hour)
	c.briefly(t, func(u user) {
		u.writeFile("/removed", content(1, 4<<20))
		u.unlink(dfs.RootIno, "removed")
	})
	return func() (gone bool) {
		c.briefly(t, func(u user) { gone = errorOf(u.fs.Stat(context.Background(), "/.dfs-trash/removed")) != nil })
		return gone
	}
}

func TestBrokenDiskIsNoShortage(t *testing.T) {
	readOnly := func(c *Cluster) { c.chunks[0].fs.(*disk.Mem).Fail(disk.Rule{Path: "*", Err: syscall.EROFS}) }
	for name, x := range map[string]struct {
		o             Options
		policy, named string
		fail          func(*Cluster)
	}{
		"read-only":      {Options{}, "copies=3", "DISK_UNREADABLE", readOnly},
		"erasure coding": {Options{ChunkServers: 4, Disks: 2}, "ec=2+2", "DISK_UNREADABLE", readOnly},
		"hung": {Options{}, "copies=3", "DISK_HUNG", func(c *Cluster) {
			c.t.Cleanup(c.chunks[0].fs.(*disk.Mem).Fail(disk.Rule{Op: disk.OpSync, Path: "*", Delay: 45 * time.Second}))
		}},
		"the disk with the free space is missing": {Options{Disks: 2}, "copies=3", "DISK_UNREADABLE", func(c *Cluster) {
			s := c.chunks[0]
			s.fs.(*disk.Mem).Fail(disk.Rule{Op: disk.OpUsage, Path: "*-disk-2", Err: syscall.ENOENT})
			time.Sleep(5 * time.Second)
			c.leave(s, 0)
		}},
		"down beside a full one": {Options{ChunkServers: 4}, "copies=3", "SERVER_DOWN", func(c *Cluster) {
			c.Kill("chunk-1")
			c.leave(c.chunks[1], 0)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			x.o.Masters, x.o.Reserve = 1, smallReserve
			guarded(t, x.o, func(t *testing.T, c *Cluster) {
				u := user{t, "A", c.Client()}
				layout, err := dfs.ParseLayout(x.policy)
				c.ok(errors.Join(err, u.fs.SetPolicy(t.Context(), root, dfs.RootIno, layout)))
				gone := c.largeTrash(t)
				for _, s := range c.chunks {
					c.leave(s, 8<<20)
				}
				x.fail(c)
				u.writeFile("/f", content(2, 100))
				c.awaitStatus(x.named + ": .*chunk-1")
				c.setSetting("snapshot-every", "1s")
				time.Sleep(8 * time.Second)
				if all := c.reasons(); gone() || len(c.snapshots()) == 0 || strings.Contains(all, "HISTORY") || strings.Contains(all, "SERVER_FULL: chunk server chunk-1") {
					t.Errorf("the trash has gone: %v; %d snapshots; the status:\n%s", gone(), len(c.snapshots()), all)
				}
			})
		})
	}
}

func TestDisksThatAreFullForAWhileCostNoHistory(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		gone := c.largeTrash(t)
		c.leave(c.chunks[0], 0)
		c.awaitStatus("SERVER_FULL")
		c.briefly(t, func(u user) { u.writeFile("/f", content(2, 100)) })
		if time.Sleep(30 * time.Second); gone() {
			t.Error("the trash has gone, though two servers take the writes")
		}
		c.leave(c.chunks[1], 0)
		if time.Sleep(30 * time.Second); gone() {
			t.Error("the trash has gone, though nobody writes")
		}
	})
}

func TestRemovalFreesAFullClusterWithoutHistory(t *testing.T) {
	inMemory(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		for _, s := range c.chunks {
			c.leave(s, 12<<20)
		}
		u, data, n := user{t, "A", c.Client()}, content(1, 1<<20), 0
		for u.fs.WriteFile(t.Context(), root, fmt.Sprint("/", n), data, 0o644) == nil {
			n++
		}
		for i := 0; i < n; i += 2 {
			u.unlink(dfs.RootIno, fmt.Sprint(i))
		}
		time.Sleep(15 * time.Second)
		u.writeFile("/after", data)
	})
}

func TestSurplusFileStaysWhileDeletionsAreStopped(t *testing.T) {
	guarded(t, Options{Masters: 1, Disks: 2}, func(t *testing.T, c *Cluster) {
		c.briefly(t, func(u user) { u.writeFile("/f", content(1, 100)) })
		resume, s := c.stopDeletions(), c.chunks[0]
		time.Sleep(3 * time.Second)
		store := s.server.Store()
		id, dirs := store.Chunks()[0], store.Dirs()
		info, _ := store.Stat(id)
		path, err := store.Path(id, info.Fragment)
		c.ok(err)
		c.whileOff([]string{s.name}, func() {
			b, err := disk.ReadFile(s.fs, path, 1<<30)
			for _, dir := range dirs {
				c.ok(errors.Join(err, disk.WriteFile(s.fs, dir+path[strings.LastIndex(path, "/chunks/"):], b)))
			}
		})
		c.goesOnlyAfter(resume, func() bool { return len(s.server.Store().Surplus()) == 0 })
	})
}

func TestGuardKeepsTheCopiesOfAFormerHolder(t *testing.T) {
	guarded(t, Options{Masters: 1, BackupEvery: time.Second}, func(t *testing.T, c *Cluster) {
		resume, former := c.stopDeletions(), c.chunks[0]
		name := c.newestCopy(former)
		c.AddChunkServer()
		c.Eventually("a drain", func() error { return c.setServer(former.name, adminpb.SetServerRequest_DRAIN) })
		c.goesOnlyAfter(resume, func() bool { return errorOf(former.fs.Stat(name)) != nil })
	})
}
