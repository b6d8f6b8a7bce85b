package cluster

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client"
	"dfs/internal/disk"
	"dfs/proto/adminpb"
)

// A mount dies with fsyncs that only the chunk servers know of, and those stay away for minutes.
func TestFileWaitsForItsLastFsyncs(t *testing.T) {
	for _, how := range []string{"the leader stays", "power cut", "the servers are given up"} {
		t.Run(how, func(t *testing.T) {
			inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
				a, data := user{t, "A", c.Client()}, content(1, 20_000)
				other, f := a.create(dfs.RootIno, "other"), a.file(dfs.RootIno, "wal")
				for off := 0; off < len(data); off += 1000 {
					a.syncs(f, data[off:off+1000], int64(off))
				}
				b := user{t, "B", c.Client()}
				a.fs.Abandon()
				servers := []string{"chunk-1", "chunk-2", "chunk-3"}
				for _, name := range servers {
					c.Kill(name)
				}
				if how == "power cut" {
					c.AddChunkServer() // masters that have all started anew change nothing without one
					time.Sleep(2 * time.Second)
					c.Kill("master-1")
					c.Restart("master-1")
				}
				time.Sleep(3 * time.Minute)
				if how == "power cut" { // the next leader does not wait again
					c.whileOff([]string{"master-1"}, func() {})
					time.Sleep(10 * time.Second)
				}
				if attr, err := b.fs.GetAttr(t.Context(), f.Ino()); err == nil {
					t.Errorf("another mount sees %d of %d synced bytes", attr.Size, len(data))
				}
				if _, err := b.fs.SetAttr(t.Context(), root, f.Ino(), client.SetAttr{Size: new(uint64(1))}); err == nil {
					t.Error("another mount changes the file")
				}
				b.set(other, client.SetAttr{MtimeNow: true})
				list, err := b.fs.ReadDir(t.Context(), root, dfs.RootIno, 0, 10, true)
				is(b, "names in the folder", fmt.Sprint(len(list.Entries), err), "2 <nil>")
				b.attr(dfs.RootIno)
				b.mentions(fmt.Sprint(c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
					return errorOf(adminpb.NewAdminClient(conn).CreateSnapshot(ctx, &adminpb.CreateSnapshotRequest{Name: "s", Nonce: 1}))
				})), "no snapshot was created: the last fsyncs")
				st, err := c.Status()
				c.ok(err)
				b.mentions(fmt.Sprint(st.Reasons), "the last fsyncs of the ended mount", "cannot be read from chunk-")
				found, _ := c.check(&adminpb.CheckRequest{Quick: true, Lost: true})
				b.mentions(fmt.Sprint(found[0].Text, found[0].Files), "may lack their last writes[/wal]")
				if how == "the servers are given up" {
					for _, name := range servers {
						c.AddChunkServer()
						c.ok(c.change(&adminpb.SetServerRequest{Name: name, Change: adminpb.SetServerRequest_REMOVE, Force: true}))
					}
					c.Eventually("the removal of the file", func() error { return b.fs.Unlink(t.Context(), root, dfs.RootIno, "wal") })
					return
				}
				for _, name := range servers {
					c.Restart(name)
				}
				time.Sleep(10 * time.Second)
				b.contents(f.Ino(), data)
			})
		})
	}
}

// One machine dies with its mount, the leader, and the only copy of a scratch file.
func TestScratchFileHoldsNoOtherFileUp(t *testing.T) {
	t.Run("three masters", func(t *testing.T) { scratchFile(t, 3) })
	t.Run("one master", func(t *testing.T) { scratchFile(t, 1) })
}

func scratchFile(t *testing.T, masters int) {
	inMemory(t, Options{Masters: masters}, func(t *testing.T, c *Cluster) {
		a, b, data := user{t, "A", c.Client()}, user{t, "B", c.Client()}, content(1, 10_000)
		dir := a.mkdir(dfs.RootIno, "scratch")
		one, err := dfs.ParseLayout("copies=1")
		c.ok(errors.Join(err, a.fs.SetPolicy(t.Context(), root, dir, one)))
		scratch, wal := a.file(dir, "f"), a.file(dfs.RootIno, "wal")
		for off := 0; off < len(data); off += 1000 {
			a.syncs(scratch, data[off:off+1000], int64(off))
			a.syncs(wal, data[off:off+1000], int64(off))
		}
		a.fs.Abandon()
		holder := slices.MaxFunc(c.chunks, func(x, y *chunk) int { return len(x.server.Store().Chunks()) - len(y.server.Store().Chunks()) })
		c.Kill(holder.name)
		c.whileOff([]string{c.Leader()}, func() {})
		began := time.Now()
		if b.contents(wal.Ino(), data); time.Since(began) > 15*time.Second {
			t.Errorf("a file with three copies has waited for %v", time.Since(began))
		}
		if masters == 1 {
			c.names("cannot be read from " + holder.name + ":")
		} else { // the session has ended, and nothing is withheld
			is(b, "size of the scratch file", b.attr(scratch.Ino()).Size, uint64(len(data)))
			c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
				return errorOf(adminpb.NewAdminClient(conn).CreateSnapshot(ctx, &adminpb.CreateSnapshotRequest{Name: "s", Nonce: 1}))
			}))
		}
		var restart sync.WaitGroup
		defer restart.Wait()
		restart.Go(func() {
			time.Sleep(10 * time.Second)
			c.Restart(holder.name)
		})
		b.contents(scratch.Ino(), data)
	})
}

// After a power cut, disks and servers come back one by one, and one of them may have lost the last record.
func TestLastFsyncsOutliveASecondFault(t *testing.T) {
	data, servers := content(1, 20_000), []string{"chunk-1", "chunk-2", "chunk-3"}
	lateServer := func(c *Cluster) {
		var holders []string
		for _, s := range c.chunks {
			if c.rot(s.fs, "/", data[:100])+c.rot(s.fs, "/", append([]byte{data[0] ^ 1}, data[1:100]...)) > 0 { // two flips only search
				holders = append(holders, s.name)
			}
		}
		rotten := slices.IndexFunc(servers, func(name string) bool { return c.rot(c.Disk(name), "/", data[19_100:19_200]) > 0 })
		if rotten < 0 {
			c.t.Fatal("no server has the last record")
		}
		late := (rotten + 2) % 3
		if len(holders) == 2 {
			late = slices.Index(servers, holders[1])
		}
		c.Restart(servers[(late+1)%3])
		c.Restart(servers[(late+2)%3])
		time.Sleep(2 * time.Minute) // longer than repair-after
		c.Restart(servers[late])
	}
	lateDisks := func(c *Cluster) {
		var mounts []func()
		for _, s := range c.chunks {
			dir := s.dir
			if c.rot(s.fs, dir, data[:100])+c.rot(s.fs, dir, append([]byte{data[0] ^ 1}, data[1:100]...)) == 0 { // two flips only search
				dir += "-disk-2"
			}
			mounts = append(mounts, s.fs.(*disk.Mem).Fail(disk.Rule{Path: path.Base(dir) + "/*", Err: syscall.EIO}))
			c.Restart(s.name)
		}
		time.Sleep(time.Minute)
		c.names("CHUNKS_UNREADABLE", "chunk-1")
		c.whileOff(servers, func() {
			for _, mount := range mounts {
				mount()
			}
		})
	}
	rotAndLateDisk := func(c *Cluster) {
		rotten := slices.IndexFunc(servers, func(name string) bool { return c.rot(c.Disk(name), "/", data[19_100:19_200]) > 0 })
		for i, name := range servers {
			if i != rotten {
				defer c.Disk(name).Fail(disk.Rule{Op: disk.OpRead, Path: "chunks/*/*", Err: syscall.EIO})()
			}
			c.Restart(name)
		}
		time.Sleep(time.Minute)
	}
	rotInEach := func(c *Cluster) {
		for i, name := range servers {
			if c.rot(c.Disk(name), "/", data[16_100+1000*i:][:100]) == 0 {
				c.t.Fatalf("%s lacks the record", name)
			}
			c.Restart(name)
		}
		time.Sleep(30 * time.Second)
		c.check(&adminpb.CheckRequest{Repair: true})
	}
	readErrors := func(c *Cluster) {
		for _, s := range c.chunks {
			defer c.Disk(s.name).Fail(disk.Rule{Op: disk.OpRead, Path: "chunks/*/*", Err: syscall.EIO})()
			c.Restart(s.name)
		}
		time.Sleep(time.Minute)
	}
	for name, x := range map[string]struct {
		policy string
		start  func(*Cluster)
	}{
		"rot and a late disk": {"copies=2", rotAndLateDisk}, "rot": {"copies=3", lateServer}, "rot in one of two": {"copies=2", lateServer},
		"another record in each copy": {"copies=3", rotInEach},
		"rot in a fragment":           {"ec=2+1", lateServer}, "late disks": {"copies=3", lateDisks}, "read errors": {"copies=3", readErrors},
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Options{Masters: 1, Disks: 2, RepairAfter: 90 * time.Second}, func(t *testing.T, c *Cluster) {
				a := user{t, "A", c.Client()}
				layout, err := dfs.ParseLayout(x.policy)
				c.ok(errors.Join(err, a.fs.SetPolicy(t.Context(), root, dfs.RootIno, layout)))
				f := a.file(dfs.RootIno, "wal")
				for off := 0; off < len(data); off += 1000 {
					a.syncs(f, data[off:off+1000], int64(off))
				}
				a.fs.Abandon()
				for _, name := range servers {
					c.Kill(name)
				}
				x.start(c)
				time.Sleep(30 * time.Second)
				c.whole()
				user{t, "B", c.Client()}.contents(f.Ino(), data)
			})
		})
	}
}

// The leader learns of a mount's death only when its session expires. A drain can end before that.
func TestDrainKeepsTheLastFsyncsOfASilentMount(t *testing.T) {
	inMemory(t, Options{Masters: 1, SessionTTL: 30 * time.Second}, func(t *testing.T, c *Cluster) {
		a, data := user{t, "A", c.Client()}, content(1, 20_000)
		layout, err := dfs.Copies(2)
		c.ok(errors.Join(err, a.fs.SetPolicy(t.Context(), root, dfs.RootIno, layout)))
		f := a.file(dfs.RootIno, "wal")
		for off := 0; off < len(data); off += 1000 {
			a.syncs(f, data[off:off+1000], int64(off))
		}
		a.fs.Abandon()
		var holders []string
		for _, s := range c.chunks {
			if c.held(s.name) > 0 {
				holders = append(holders, s.name)
			}
		}
		c.Kill(holders[0])
		is(a, "rotten records", c.rot(c.Disk(holders[0]), "/", data[19_100:19_200]), 1)
		c.Restart(holders[0])
		time.Sleep(3 * time.Second)
		c.ok(c.setServer(holders[1], adminpb.SetServerRequest_DRAIN))
		time.Sleep(2 * time.Minute)
		c.whole()
		user{t, "B", c.Client()}.contents(f.Ino(), data)
		is(a, "chunks of the drained server", c.held(holders[1]), 0)
	})
}

func TestScheduleKeepsAMountedSnapshot(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, reader := user{t, "A", c.Client()}, c.Client()
		c.setSetting("snapshot-every", "2s")
		for i := range 3 {
			a.writeFile("/f", []byte{byte(i)})
			time.Sleep(3 * time.Second)
		}
		first := c.snapshots()[0]
		top, err := reader.InSnapshot(t.Context(), first.Name, "/")
		c.ok(err)
		reader.ServeOnly(top.Ino)
		for _, name := range []string{"all", "hourly", "daily"} {
			c.setSetting("snapshot-keep-"+name, "1s")
		}
		time.Sleep(15 * time.Second)
		if left := c.snapshots(); len(left) != 2 || left[0].Number != first.Number {
			t.Errorf("want the mounted snapshot and the last one: %v", left)
		}
		c.ok(reader.Close())
		time.Sleep(5 * time.Second)
		is(a, "snapshots after the unmount", len(c.snapshots()), 1)
	})
}

// A worker dies together with all servers of a file that it syncs. The next one needs no replay, because it has the journal.
func TestTakeoverDoesNotWaitForAReplay(t *testing.T) {
	for _, how := range []string{"unsent fsyncs", "all sent", "the servers return at once", "the heir dies too", "a reader"} {
		t.Run(how, func(t *testing.T) {
			inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
				s, b, data := newSuccession(t, c), user{t, "B", c.Client()}, content(1, 10_000)
				writer := s.user
				if how == "a reader" {
					writer = user{t, "C", c.Client()}
				}
				f := writer.file(dfs.RootIno, "wal")
				f.SetHandle(1)
				for off := 0; off < len(data); off += 1000 {
					writer.syncs(f, data[off:off+1000], int64(off))
				}
				if how == "all sent" {
					time.Sleep(time.Second)
				}
				writer.fs.Abandon()
				c.whileOff([]string{"chunk-1", "chunk-2", "chunk-3"}, func() {
					if how == "a reader" {
						time.Sleep(time.Minute)
					}
					began := time.Now()
					f = s.next([]client.Adopted{{Ino: f.Ino(), Flags: oRDWR, Cred: root, Handle: 1}})()[0]
					if s.mkdir(dfs.RootIno, "d"); time.Since(began) > 6*time.Second {
						t.Errorf("the mount has stood for %v", time.Since(began))
					}
					switch how {
					case "all sent":
						is(b, "size", b.attr(f.Ino()).Size, uint64(len(data)))
					case "unsent fsyncs":
						for range 3 {
							c.AddChunkServer()
						}
						time.Sleep(20 * time.Second)
					case "the heir dies too":
						s.fs.Abandon()
						if attr, err := b.fs.GetAttr(t.Context(), f.Ino()); err == nil {
							t.Errorf("another mount sees %d of %d synced bytes", attr.Size, len(data))
						}
					}
				})
				if how != "the heir dies too" {
					data = append(data[:9500], content(2, 1000)...) // a late replay must not undo this
					s.syncs(f, data[9500:], 9500)
					time.Sleep(10 * time.Second)
					s.contents(f.Ino(), data)
				}
				b.contents(f.Ino(), data)
			})
		})
	}
}

func TestStatusNamesWritesBehindARecordThatAllCopiesHaveLost(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, data := user{t, "A", c.Client()}, content(1, 20_000)
		f := a.file(dfs.RootIno, "wal")
		for off := 0; off < len(data); off += 1000 {
			a.syncs(f, data[off:off+1000], int64(off))
		}
		a.fs.Abandon()
		c.whileOff([]string{"chunk-1", "chunk-2", "chunk-3"}, func() {
			for _, s := range c.chunks {
				c.rot(s.fs, "/", data[17_100:17_200])
			}
		})
		time.Sleep(time.Minute)
		c.names("WRITES_DROPPED", fmt.Sprintf("[%d]", f.Ino()))
		user{t, "B", c.Client()}.contents(f.Ino(), data[:17_000])
	})
}
