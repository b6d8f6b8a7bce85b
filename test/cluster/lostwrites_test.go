package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/client/files"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

func (u user) reportsOnce(what string, call func() error) {
	u.t.Helper()
	if err := call(); !errors.Is(err, dfs.EIO) {
		u.t.Errorf("%s: %v, want EIO", what, err)
	}
	u.ok(what+", again", call())
}

// closedAndUnsynced makes a file, and returns a function that overwrites and closes it without a request.
func (u user) closedAndUnsynced(dir dfs.Ino, name string) (ino dfs.Ino, overwrite func()) {
	f := u.file(dir, name)
	u.put(f, []byte("old"), 0)
	u.ok("fsync", f.Fsync(u.t.Context(), false))
	return f.Ino(), func() {
		time.Sleep(time.Millisecond) // virtual time would give both writes one mtime
		u.put(f, []byte("new"), 0)
		u.ok("close", f.Flush(u.t.Context()))
		f.Release()
	}
}

func TestFsyncThroughANewDescriptorReportsALostWrite(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, w := c.cuttable(t, "A")
		b := user{t, "B", c.Client()}
		dir := a.mkdir(dfs.RootIno, "dir")
		written, first := a.closedAndUnsynced(dir, "written")
		setuid, second := a.closedAndUnsynced(dir, "setuid")
		w.cut(false)
		first()
		second()
		g := b.open(written, oRDWR)
		b.put(g, []byte("BBB"), 0)
		b.set(setuid, client.SetAttr{Mode: new(uint32(0o4755))})
		b.ok("sync", b.fs.Sync(t.Context()))
		w.mend()
		time.Sleep(10 * time.Second)
		a.reportsOnce("fsync of the setuid file", func() error { return a.open(setuid, oRDWR).Fsync(t.Context(), false) })
		b.contents(setuid, []byte("old"))
		a.reportsOnce("fsync", func() error { return a.open(written, oRDWR).Fsync(t.Context(), false) })
		b.contents(written, []byte("BBB"))
	})
}

func TestEachFileAndFolderReportsItsLostChange(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, w := c.cuttable(t, "A")
		b := user{t, "B", c.Client()}
		one, two := a.mkdir(dfs.RootIno, "one"), a.mkdir(dfs.RootIno, "two")
		a.create(two, "tmp")
		secret, writeSecret := a.closedAndUnsynced(one, "secret")
		other, writeOther := a.closedAndUnsynced(one, "other")
		w.cut(false)
		a.set(secret, client.SetAttr{Mode: new(uint32(0o600))})
		writeSecret()
		writeOther()
		a.create(one, "empty")
		a.rename(two, "tmp", two, "current", 0)
		waiting := make(chan error)
		time.Sleep(4 * time.Second)
		for range 2 {
			go func() { waiting <- a.fs.FsyncDir(t.Context(), two) }()
		}
		b.lists(two, "tmp")
		w.mend()
		for range 2 {
			if err := <-waiting; !errors.Is(err, dfs.EIO) {
				t.Errorf("an fsync that waited for the rename: %v, want EIO", err)
			}
		}
		time.Sleep(10 * time.Second)
		b.contents(secret, []byte("old"))
		b.contents(other, []byte("new"))
		a.reportsOnce("fsync of a folder", func() error { return a.fs.FsyncDir(t.Context(), one) })
		f := a.open(secret, oRDWR)
		a.reportsOnce("write", func() error { return errorOf(f.Write(t.Context(), []byte("x"), 0)) })
		a.reportsOnce("fsync", func() error { return f.Fsync(t.Context(), false) })
	})
}

func TestEvictedClientWritesNothingLate(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, w := c.cuttable(t, "A")
		b := user{t, "B", c.Client()}
		evict := func(id dfs.SessionID) {
			a.ok("evict", c.asks(func(ctx context.Context, admin adminpb.AdminClient) error {
				return errorOf(admin.Evict(ctx, &adminpb.EvictRequest{Session: uint64(id)}))
			}))
		}
		for _, when := range []string{"live", "expired", "never"} {
			ino, overwrite := a.closedAndUnsynced(a.mkdir(dfs.RootIno, when), "f")
			w.cut(false)
			if overwrite(); when == "live" {
				evict(a.fs.Stats().Session)
			}
			if b.contents(ino, []byte("old")); when == "expired" {
				evict(0)
			}
			w.mend()
			if time.Sleep(10 * time.Second); when == "never" {
				b.contents(ino, []byte("new"))
				continue
			}
			b.contents(ino, []byte("old"))
			a.reportsOnce(when, func() error { return a.open(ino, oRDWR).Fsync(t.Context(), false) })
		}
	})
}

func TestNoChangeShowsBytesThatWereOverwrittenBefore(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, w := c.cuttable(t, "A")
		dir := a.mkdir(dfs.RootIno, "dir")
		ino, overwrite := a.closedAndUnsynced(dir, "f")
		w.cut(false)
		overwrite()
		for name, change := range map[string]func(context.Context) error{
			"chmod": func(ctx context.Context) error {
				return errorOf(a.fs.SetAttr(ctx, root, ino, client.SetAttr{Mode: new(uint32(0o666))}))
			},
			"rename": func(ctx context.Context) error { return a.fs.Rename(ctx, root, dir, "f", dir, "g", 0) },
			"link":   func(ctx context.Context) error { return errorOf(a.fs.Link(ctx, root, ino, dir, "h")) },
		} {
			if _, err := a.briefly(change); err == nil {
				t.Errorf("%s has overtaken the write", name)
			}
		}
	})
}

func TestLateCommitOfAnEndedSessionRecallsNoLease(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		var ended dfs.SessionID
		c.briefly(t, func(u user) { ended = u.fs.Stats().Session })
		a := user{t, "A", c.Client()}
		ino, _ := a.closedAndUnsynced(a.mkdir(dfs.RootIno, "dir"), "f")
		before := a.fs.Stats().Recalls
		commit := &metapb.Mutation_Commit{Commit: &metapb.Commit{Files: []*metapb.FileCommit{{Ino: uint64(ino)}}}}
		reply, err := c.masters[0].server.Mutate(t.Context(), &metapb.MutateRequest{Session: uint64(ended), Mutations: []*metapb.Mutation{{Seq: 1, Op: commit}}})
		if recalls := a.fs.Stats().Recalls - before; err != nil || !reply.Expired || recalls > 0 {
			t.Errorf("%v, %v, after %d recalls", reply, err, recalls)
		}
	})
}

func TestFsyncCoversTheWritesOfAnotherClient(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
		f := a.file(dfs.RootIno, "f")
		g := b.open(b.find(dfs.RootIno, "f"), oRDWR)
		b.put(g, []byte("new"), 0)
		a.ok("fsync", f.Fsync(t.Context(), false))
		is(b, "all bytes are written back", g.Clean(), true)
	})
}

func TestFullServersCostNoWriteThatNobodyNeeds(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
		dir, data := a.mkdir(dfs.RootIno, "dir"), content(1, 2<<20)
		a.create(dir, "doc")
		for _, s := range c.chunks {
			c.leave(s, 0) // so suddenly that the mount does not know it at the close
		}
		f := a.file(dir, "tmp")
		a.put(f, data, 0)
		a.ok("close", f.Flush(t.Context()))
		f.Release()
		time.Sleep(10 * time.Second)
		a.want("rename", a.fs.Rename(t.Context(), root, dir, "tmp", dir, "doc", 0), dfs.ENOSPC)
		b.fs.SetInvalidator(&attrCache{})
		b.ok("list", errorOf(b.fs.ReadDir(t.Context(), dfs.Cred{Checked: true}, dir, 0, 10, true)))
		for _, s := range c.chunks {
			c.leave(s, 1<<30)
		}
		time.Sleep(time.Minute)
		b.contents(f.Ino(), data)

		for _, s := range c.chunks {
			c.leave(s, 0)
		}
		time.Sleep(10 * time.Second)
		a.file(dir, "new")
		list, err := files.As(t.Context(), b.fs, root).ReadDir("dir")
		b.ok("a Go program's listing", err)
		is(b, "its names", len(list), 3)
	})
}

func TestCloseReportsTheWritesThatFullServersCost(t *testing.T) {
	guarded(t, Options{Masters: 1, Reserve: smallReserve}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		f := a.file(dfs.RootIno, "f")
		defer f.Release()
		for _, s := range c.chunks {
			c.leave(s, 0)
		}
		time.Sleep(10 * time.Second)
		a.write(f, content(1, 2<<20), 0)
		var err error
		for end := time.Now().Add(5 * time.Minute); err == nil && time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			_, err = f.Write(t.Context(), []byte("x"), 2<<20)
		}
		a.want("write", err, dfs.ENOSPC)
		a.want("close", f.Flush(t.Context()), dfs.ENOSPC)
	})
}

func TestStalledMountKeepsItsSessionWhileNobodyNeedsItsFile(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, wire := c.cuttable(t, "A")
		maker, b, kernel := user{t, "maker", c.Client()}, user{t, "B", c.Client()}, dfs.Cred{Checked: true}
		b.fs.SetInvalidator(&attrCache{})
		dir := maker.mkdir(dfs.RootIno, "dir")
		for i := range 40 {
			maker.create(dir, fmt.Sprint(i))
		}
		maker.ok("sync", maker.fs.Sync(t.Context()))
		f, err := a.fs.Open(t.Context(), kernel, maker.find(dir, "35"), oRDWR)
		a.ok("open", err)
		defer f.Release()
		a.syncs(f, []byte("x"), 0)
		session := a.fs.Stats().Session
		wire.cut(true)
		b.ok("list", errorOf(b.fs.ReadDir(t.Context(), kernel, dir, 0, 100, true)))
		for i := range 30 {
			b.ok("lookup", errorOf(b.fs.Lookup(t.Context(), kernel, dir, fmt.Sprint(i))))
			b.ok("unlink", b.fs.Unlink(t.Context(), kernel, dir, fmt.Sprint(i)))
		}
		time.Sleep(8 * time.Second)
		wire.mend()
		time.Sleep(10 * time.Second)
		is(a, "the session", a.fs.Stats().Session, session)
	})
}
