package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs"
	chunkserver "dfs/chunk/server"
	"dfs/internal/disk"
	metaserver "dfs/meta/server"
	"dfs/proto/adminpb"
)

// rot flips a bit wherever a file below a folder has some bytes, and returns how often.
func (c *Cluster) rot(fs disk.FS, dir string, some []byte) (flips int) {
	list, err := fs.ReadDir(dir)
	c.ok(err)
	for _, e := range list {
		name := path.Join(dir, e.Name)
		if e.Dir {
			flips += c.rot(fs, name, some)
			continue
		}
		b, err := disk.ReadFile(fs, name, dfs.ChunkBytes)
		c.ok(err)
		if at := bytes.Index(b, some); at >= 0 {
			c.ok(fs.(*disk.Mem).Flip(name, int64(at), 1))
			flips++
		}
	}
	return flips
}

func TestPageThatIsBadInAllCopiesCostsOneFile(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		files := map[string][]byte{}
		c.briefly(t, func(u user) {
			for i := range 6 {
				name := fmt.Sprint("/f", i)
				files[name] = content(uint64(i), 20_000)
				u.writeFile(name, files[name])
			}
		})
		for i, s := range c.chunks {
			for _, name := range []string{"/f1", fmt.Sprint("/f", 3+i)} {
				if c.rot(s.fs, path.Join(s.dir, "chunks"), files[name][10_000:10_064]) != 1 {
					t.Fatalf("%s has no single copy of %s", s.name, name)
				}
			}
		}
		if found, _ := c.check(&adminpb.CheckRequest{Lost: true}); len(found) != 1 || found[0].Kind != "lost" || !slices.Equal(found[0].Files, []string{"/f1"}) {
			t.Errorf("the check finds %v", found)
		}
		for top, want := range map[string]int{"/": 1, "/f1": 1, "/f2": 0} {
			if found, _ := c.check(&adminpb.CheckRequest{Lost: true, Path: top}); len(found) != want {
				t.Errorf("the check of %s finds %v", top, found)
			}
		}
		began := time.Now()
		if c.check(&adminpb.CheckRequest{Repair: true, WaitNanos: int64(10 * time.Minute)}); time.Since(began) >= 10*time.Minute {
			t.Error("the check has waited for a repair that cannot end")
		}
		c.awaitStatus("CHUNKS_UNREADABLE")
		c.briefly(t, func(u user) { u.unlink(dfs.RootIno, "f1") })
		delete(files, "/f1")
		c.whole()
		c.readAll(files)
	})
}

func TestOtherPageInEachCopyCostsNoFile(t *testing.T) {
	for policy, places := range map[string][]int{"copies=3": {10_000, 30_000, 50_000}, "ec=2+1": {10_000, 170_000}} {
		t.Run(policy, func(t *testing.T) {
			inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
				data := content(1, 200_000)
				c.briefly(t, func(u user) {
					layout, err := dfs.ParseLayout(policy)
					c.ok(errors.Join(err, u.fs.SetPolicy(t.Context(), root, dfs.RootIno, layout)))
					u.writeFile("/f", data)
				})
				sound := slices.Clone(c.chunks)
				for _, at := range places {
					i := slices.IndexFunc(sound, func(s *chunk) bool { return c.rot(s.fs, path.Join(s.dir, "chunks"), data[at:][:64]) > 0 })
					sound = slices.Delete(sound, i, i+1)
				}
				if got := c.lostFiles(); len(got) > 0 {
					t.Errorf("the check lists %v", got)
				}
				c.check(&adminpb.CheckRequest{Repair: true, WaitNanos: int64(time.Second)})
				c.whole()
				c.readAll(map[string][]byte{"/f": data})
			})
		})
	}
}

func TestServersThatTakeNoWritesCountForMaintenanceAndStatus(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		defer c.Disk("chunk-1").Fail(disk.Rule{Op: disk.OpWrite, Path: "*", Err: syscall.EPERM})()
		time.Sleep(time.Minute)
		c.names("DISK_UNREADABLE", "chunk-1")
		if c.change(&adminpb.SetServerRequest{Name: "chunk-3", Change: adminpb.SetServerRequest_MAINTENANCE, ForNanos: int64(time.Hour)}) == nil {
			t.Error("a server may stop that writes need")
		}
		defer c.Disk("chunk-2").Fail(disk.Rule{Path: "*", Err: syscall.EROFS})()
		time.Sleep(time.Minute)
		c.names("PG_UNWRITABLE", "working disks")
	})
}

// An admin mounts a dying disk read-only, to save the last copies.
func TestServerStartsOnAReadOnlyDisk(t *testing.T) {
	inMemory(t, Options{Masters: 1, Security: metaserver.SecurityOffered}, func(t *testing.T, c *Cluster) {
		files := map[string][]byte{"/f": content(1, 200_000)}
		c.briefly(t, func(u user) { u.writeFile("/f", files["/f"]) })
		id := dfs.ChunkID(c.where("/f")[0].Chunk)
		for _, s := range c.chunks[1:] {
			c.ok(s.server.Store().Delete(id))
		}
		c.whileOff([]string{"chunk-1", "chunk-2", "chunk-3"}, func() { c.chunks[0].fs.(*disk.Mem).Fail(disk.Rule{Path: "*", Err: syscall.EROFS}) })
		c.names("DISK_UNREADABLE", "chunk-1")
		time.Sleep(30 * time.Second)
		c.Kill("chunk-1")
		c.readAll(files)
	})
}

func TestServerStartsBesideAHungDisk(t *testing.T) {
	inMemory(t, Options{Masters: 1, Disks: 2}, func(t *testing.T, c *Cluster) {
		thaw := make(chan struct{})
		c.whileOff([]string{"chunk-1"}, func() { c.chunks[0].fs.(*disk.Mem).Fail(disk.Rule{Path: "*-disk-2/*", Do: func() { <-thaw }}) })
		c.names("DISK_UNREADABLE", "chunk-1")
		c.Kill("chunk-2")
		c.briefly(t, func(u user) { u.writeFile("/f", content(1, 5000)) })
		close(thaw)
		if time.Sleep(time.Second); !errors.Is(c.ChunkServer("chunk-1").Err(), chunkserver.ErrDiskBack) {
			t.Error("the server does not ask for a restart with the disk")
		}
	})
}

func TestLackOfDescriptorsIsNoDamage(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.briefly(t, func(u user) { u.writeFile("/f", content(1, 5000)) })
		c.whileOff([]string{"chunk-1"}, func() { // this one cannot even load the fragment
			for _, s := range c.chunks {
				s.fs.(*disk.Mem).Fail(disk.Rule{Op: disk.OpOpen, Path: "chunks/*/*", Err: syscall.EMFILE})
			}
		})
		time.Sleep(10 * time.Second)
		found, _ := c.check(&adminpb.CheckRequest{Repair: true, WaitNanos: int64(time.Second)})
		if text := fmt.Sprint(found); strings.Contains(text, "damaged") || !strings.Contains(text, "too many open files") {
			t.Errorf("the check finds %s", text)
		}
		if time.Sleep(10 * time.Second); c.reasons() != "" {
			t.Errorf("the status says %s", c.reasons())
		}
	})
}

func TestStatusKnowsOfALossThatTheCheckHasFound(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.briefly(t, func(u user) { u.writeFile("/f", content(1, 5000)) })
		time.Sleep(5 * time.Second)
		for _, s := range c.chunks {
			c.ok(s.server.Store().Delete(dfs.ChunkID(c.where("/f")[0].Chunk)))
		}
		if got := c.lostFiles(); !slices.Equal(got, []string{"/f"}) {
			t.Errorf("the check lists %v", got)
		}
		c.awaitStatus("CHUNKS_UNREADABLE")
		c.briefly(t, func(u user) { u.unlink(dfs.RootIno, "f") })
	})
}

func TestRotInOneCopyLosesNoLastFsync(t *testing.T) {
	for name, x := range map[string]struct {
		record int
		alone  bool // the rotten copy answers first
	}{"in the middle": {17, false}, "at the end": {19, false}, "before the others are back": {17, true}} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
				a, data, s := user{t, "A", c.Client()}, content(1, 20_000), c.chunks[0]
				f := a.file(dfs.RootIno, "wal")
				for off := 0; off < len(data); off += 1000 {
					a.syncs(f, data[off:off+1000], int64(off))
				}
				a.fs.Abandon()
				c.Kill(s.name)
				c.whileOff([]string{"chunk-2", "chunk-3"}, func() {
					is(a, "flips", c.rot(s.fs, path.Join(s.dir, "chunks"), data[x.record*1000:][:64]), 1)
					if c.Restart(s.name); x.alone {
						time.Sleep(40 * time.Second)
					}
				})
				c.briefly(t, func(u user) { u.reads("/wal", data) })
			})
		})
	}
}

func TestBackupsGoAroundAHungDisk(t *testing.T) {
	inMemory(t, Options{Masters: 1, Disks: 2}, func(t *testing.T, c *Cluster) {
		thaw, s := make(chan struct{}), c.chunks[0]
		defer close(thaw)
		c.setSetting("backup-every", "10s")
		s.fs.(*disk.Mem).Fail(disk.Rule{Op: disk.OpSync, Path: path.Base(s.dir) + "/backups/*", Do: func() { <-thaw }})
		time.Sleep(15 * time.Second) // so a backup is under way
		s.fs.(*disk.Mem).Fail(disk.Rule{Op: disk.OpSync, Path: path.Base(s.dir) + "/*", Do: func() { <-thaw }})
		time.Sleep(2 * time.Minute)
		if list, err := s.fs.ReadDir(s.dir + "-disk-2/backups"); len(list) == 0 {
			t.Errorf("the other disk has no backup: %v", err)
		}
	})
}

func TestLastCopyDoesNotMoveToADiskThatCannotRead(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		files := map[string][]byte{"/f": content(1, 5000)}
		c.briefly(t, func(u user) {
			one, err := dfs.ParseLayout("copies=1")
			c.ok(errors.Join(err, u.fs.SetPolicy(t.Context(), root, dfs.RootIno, one)))
			u.writeFile("/f", files["/f"])
		})
		holder := c.AddChunkServer() // so that one can leave
		time.Sleep(time.Minute)
		for _, s := range c.chunks {
			if len(s.server.Store().Chunks()) > 0 {
				holder = s.name
			} else {
				c.Disk(s.name).Fail(disk.Rule{Op: disk.OpRead, Path: "*", Err: syscall.EIO})
			}
		}
		c.ok(c.change(&adminpb.SetServerRequest{Name: holder, Change: adminpb.SetServerRequest_DRAIN}))
		c.names("DISK_UNREADABLE")
		time.Sleep(time.Minute)
		c.readAll(files)
	})
}

func TestLeaderThatCannotReadItsRowsHandsOver(t *testing.T) {
	for name, rule := range map[string]disk.Rule{"hung": {Delay: time.Minute}, "slow": {Delay: time.Second}, "failing": {Err: syscall.EIO}} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Options{Masters: 3}, func(t *testing.T, c *Cluster) {
				u, dirs := user{t, "A", c.Client()}, make([]dfs.Ino, 40)
				time.Sleep(10 * time.Second)
				for i := range dirs {
					dirs[i] = u.mkdir(dfs.RootIno, fmt.Sprint(i))
					c.ok(u.fs.SetXattr(t.Context(), root, dirs[i], "user.x", make([]byte, 62_500), 0))
				}
				leader := c.masters[1]
				time.Sleep(2 * time.Second) // it may lag, and rows that it applies after its restart need no read
				c.ok(leader.server.Close()) // its rows go to the disk, and its cache is cold
				c.startMaster(leader)
				time.Sleep(time.Second / 2)
				c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
					return errorOf(a.TransferLeader(ctx, &adminpb.TransferLeaderRequest{Name: leader.name}))
				}))
				rule.Op, rule.Path = disk.OpRead, "*.sst"
				defer leader.fs.(*disk.Mem).Fail(rule)()
				began := time.Now()
				for _, dir := range dirs {
					c.ok(errorOf(u.fs.GetXattr(t.Context(), root, dir, "user.x")))
				}
				if time.Since(began) > 15*time.Second || c.Leader() == leader.name {
					t.Errorf("after %v, %s leads in place of %s", time.Since(began), c.Leader(), leader.name)
				}
				if name == "hung" {
					c.names("DISK_HUNG", leader.name)
				}
			})
		})
	}
}

func TestFilesWithAWrongOwnerAreNotLost(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		s := c.oneChunk(t, "copies=1", []byte{1})[0]
		c.whileOff([]string{s.name}, func() { s.fs.(*disk.Mem).Fail(disk.Rule{Op: disk.OpOpen, Path: "chunks/*/*", Err: syscall.EACCES}) })
		says := func(kind, text string) {
			t.Helper()
			time.Sleep(10 * time.Second)
			if found, _ := c.check(&adminpb.CheckRequest{Lost: true}); len(found) != 1 || found[0].Kind != kind || !strings.Contains(found[0].Text, text) {
				t.Errorf("the check finds %v, want %q", found, text)
			}
		}
		says("doubtful", "may not open them: "+s.name)
		c.lose(s.name)
		c.ok(c.change(&adminpb.SetServerRequest{Name: s.name, Change: adminpb.SetServerRequest_REMOVE, Force: true}))
		says("lost", "removed server ("+s.name+")")
	})
}

func TestRepairGoesOnWhenTheLastCopyReturns(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.oneChunk(t, "copies=3", []byte{1})
		c.Kill("chunk-1")
		c.whileOff([]string{"chunk-2", "chunk-3"}, func() {
			for _, s := range c.chunks[1:] {
				c.ok(disk.RemoveAll(s.fs, path.Join(s.dir, "chunks")))
			}
		})
		time.Sleep(80 * time.Second)
		c.Restart("chunk-1")
		if time.Sleep(15 * time.Second); len(c.withChunks()) != 3 {
			t.Errorf("%d copies", len(c.withChunks()))
		}
	})
}
