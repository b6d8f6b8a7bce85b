package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"dfs/internal/disk"
	"dfs/proto/adminpb"

	"dfs"
	"dfs/client"
)

func (c *Cluster) leaveOnAll(bytes int) {
	for _, s := range c.chunks {
		c.leave(s, bytes)
	}
	time.Sleep(10 * time.Second)
}

// promiseSpace has the leader tell writers for 45 s that space is coming.
func (c *Cluster) promiseSpace() {
	c.ok(c.asks(func(ctx context.Context, admin adminpb.AdminClient) error {
		return errorOf(admin.FreeSpace(ctx, &adminpb.FreeSpaceRequest{}))
	}))
}

// mv removes its source if the close of the copy succeeds.
func TestFirstCloseOnFullServersFails(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		c.leaveOnAll(1 << 30)
		f := a.file(dfs.RootIno, "copy")
		a.put(f, content(1, 100), 0)
		is(a, "written back, as the rest can fill in seconds", f.Clean(), true)
		c.leaveOnAll(0)
		a.write(f, content(1, 30_000), 0)
		a.want("close", f.Flush(t.Context()), dfs.ENOSPC)
		f.Release()
		c.leaveOnAll(1 << 30)
		a.reads("/copy", content(1, 30_000)) // a shell ignores that error, and trusts the sync that follows
	})
}

func TestWritesThatWaitForSpaceNeitherOutliveARestoreNorCostTheSession(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		a, good := user{t, "A", c.Client()}, content(1, 2<<20)
		dir := a.mkdir(dfs.RootIno, "d")
		a.writeFile("/d/f", good)
		before, session := c.snapshot("s"), a.fs.Stats().Session
		c.leaveOnAll(0)
		c.promiseSpace()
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
		c.leaveOnAll(-smallReserve / 2) // the open chunk gives 256 KiB of zeros back when it is sealed
		waiting := a.file(dir, "waiting")
		defer waiting.Release()
		a.write(waiting, content(2, 30_000), 0)
		time.Sleep(2 * time.Second)
		c.Eventually("the refusal", func() error {
			if said := fmt.Sprint(c.asks(setQuota)); !strings.Contains(said, "free some space") {
				return errors.New(said)
			}
			return nil
		})
		c.leaveOnAll(1 << 30)
		c.Eventually("the quota", func() error { return c.asks(setQuota) })
		a.ok("fsync", waiting.Fsync(t.Context(), false))
	})
}

func TestWriteThatWaitsForSpaceLetsItsLeaseGo(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
		f, other, session := a.file(dfs.RootIno, "f"), a.file(dfs.RootIno, "other"), a.fs.Stats().Session
		defer f.Release()
		defer other.Release()
		c.snapshot("s")
		c.leaveOnAll(0)
		c.promiseSpace()
		a.write(other, content(1, 2<<20), 0)
		var writer sync.WaitGroup
		writer.Go(func() {
			for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				_, _ = f.Write(t.Context(), []byte("x"), 0) // it may fail
			}
		})
		time.Sleep(3 * time.Second)
		b.attr(f.Ino())
		c.leaveOnAll(1 << 30)
		writer.Wait()
		_ = f.Fsync(t.Context(), false) // it reports what the recall has cost
		is(a, "session", a.fs.Stats().Session, session)
	})
}

func TestDatabaseGetsENOSPCWhenTheMastersReserveIsUsedUp(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
		f, session := a.file(dfs.RootIno, "log"), a.fs.Stats().Session
		defer f.Release()
		var writer sync.WaitGroup
		var synced int64
		var err error
		writer.Go(func() {
			for ; synced < 300; time.Sleep(100 * time.Millisecond) {
				if err = cmp.Or(errorOf(f.Write(t.Context(), []byte("x"), synced)), f.Fsync(t.Context(), false)); err != nil {
					return
				}
				synced++
			}
		})
		time.Sleep(2 * time.Second)
		roomFor(t, 32<<20, c.masters...)
		writer.Wait()
		a.want("the writer", err, dfs.ENOSPC)
		time.Sleep(10 * time.Second)
		is(b, "size", b.attr(f.Ino()).Size, uint64(synced))
		is(a, "session", a.fs.Stats().Session, session)
	})
}

// Mail servers move by link and unlink, and gzip removes its input.
func TestFullMastersKeepWhatTheMountHasAcknowledged(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, ctx, kernel := user{t, "A", c.Client()}, t.Context(), dfs.Cred{Checked: true}
		dir := a.mkdir(dfs.RootIno, "d")
		store := func(name string) error {
			_, _ = a.fs.Lookup(ctx, kernel, dir, name) // as the kernel does
			f, _, err := a.fs.Create(ctx, kernel, dir, "new"+name, 0o644, oRDWR)
			if err != nil {
				return err
			}
			defer f.Release()
			if err := cmp.Or(errorOf(f.Write(ctx, []byte(name), 0)), f.Flush(ctx), errorOf(a.fs.Link(ctx, kernel, f.Ino(), dir, name))); err != nil {
				return err
			}
			return a.fs.Unlink(ctx, kernel, dir, "new"+name)
		}
		var writer sync.WaitGroup
		var stored int
		var err error
		writer.Go(func() {
			for ; stored < 1000; time.Sleep(7 * time.Millisecond) {
				if err = store(fmt.Sprint(stored)); err != nil {
					return
				}
				stored++
			}
		})
		time.Sleep(300 * time.Millisecond)
		roomFor(t, 400<<20, c.masters...)
		writer.Wait()
		a.want("the writer", err, dfs.ENOSPC)
		a.ok("sync", a.fs.Sync(ctx))
		b := user{t, "B", c.Client()}
		for i := range stored {
			b.reads(fmt.Sprint("/d/", i), fmt.Append(nil, i))
		}
	})
}

func TestEachWriterHearsOfALossAlsoAfterATakeover(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		s, b := newSuccession(t, c), user{t, "B", c.Client()}
		first := s.file(dfs.RootIno, "log")
		second := s.open(first.Ino(), oRDWR)
		c.leaveOnAll(0)
		s.write(second, content(1, 30_000), 0)
		is(b, "size", b.attr(first.Ino()).Size, 0)
		c.leaveOnAll(1 << 30)
		s.want("the first writer's fsync", first.Fsync(t.Context(), false), dfs.ENOSPC)
		takeOver := func() *client.File {
			return s.next([]client.Adopted{{Ino: first.Ino(), Flags: oRDWR, Cred: root}})()[0]
		}
		s.want("the second one's", takeOver().Fsync(t.Context(), false), dfs.EIO)
		s.ok("its next one", takeOver().Fsync(t.Context(), false))
	})
}

// A shell ignores the error of its close, and the failed write may be that of another program.
func TestSyncReportsWhatTheLastCloseHasGivenUp(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		for flags, want := range map[uint32]error{oRDWR: dfs.ENOSPC, oRDWR | syscall.O_TRUNC: nil} {
			f := a.file(dfs.RootIno, fmt.Sprint(flags))
			c.leaveOnAll(0)
			a.write(f, content(1, 30_000), 0)
			a.want("close", f.Flush(t.Context()), dfs.ENOSPC)
			a.want("a second write", errorOf(f.Write(t.Context(), []byte("x"), 30_000)), dfs.ENOSPC)
			f.Release()
			c.leaveOnAll(1 << 30)
			f = a.open(f.Ino(), flags)
			if err := f.Fsync(t.Context(), false); !errors.Is(err, want) {
				t.Errorf("fsync after an open with flags %#o: %v, want %v", flags, err, want)
			}
			f.Release()
		}
	})
}

func TestFullDiskIsNoFullServer(t *testing.T) {
	inMemory(t, Options{Masters: 1, Disks: 2}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		f := a.file(dfs.RootIno, "f")
		defer f.Release()
		c.lose("chunk-3") // so the writer needs both others
		a.syncs(f, []byte{1}, 0)
		for _, s := range c.chunks[:2] {
			open, _ := s.server.Store().Stat(slices.Max(s.server.Store().Chunks()))
			c.Disk(s.name).Fail(disk.Rule{Op: disk.OpWrite, Path: path.Base(open.Dir) + "/chunks/*/*", Err: syscall.ENOSPC})
		}
		a.syncs(f, []byte{2}, 1)
	})
}

func TestWriterReturnsToAServerThatWasFullWhenAnotherFails(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.Disk("chunk-1").Fail(disk.Rule{Op: disk.OpWrite, Path: "chunks/*/*", Err: syscall.ENOSPC, Times: 1})
		c.Disk("chunk-2").Fail(disk.Rule{Op: disk.OpWrite, Path: "chunks/*/*", Err: syscall.EIO, Delay: 10 * time.Millisecond})
		began := time.Now()
		if c.briefly(t, func(u user) { u.writeFile("/f", []byte{1}) }); time.Since(began) > 20*time.Second {
			t.Errorf("the write took %v", time.Since(began))
		}
	})
}
