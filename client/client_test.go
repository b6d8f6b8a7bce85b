package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/disk"
	"dfs/proto/metapb"
	"dfs/rpc"
)

const (
	oRead   = 0
	oWrite  = 1
	oRDWR   = 2
	oCreate = 0o100
	oExcl   = 0o200
	oTrunc  = 0o1000
	oAppend = 0o2000
	oSync   = 0o4010000
	oDirect = 0o40000
)

var (
	root = dfs.Cred{Checked: true}
	bg   = context.Background()
)

func random(n int, seed uint64) []byte {
	r := rand.New(rand.NewPCG(seed, 1))
	p := make([]byte, n)
	for i := range p {
		p[i] = byte(r.Uint32())
	}
	return p
}

func must[T any](t testing.TB) func(v T, err error) T {
	t.Helper()
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func create(t testing.TB, fs *client.FS, name string) *client.File {
	t.Helper()
	f, _, err := fs.Create(bg, root, dfs.RootIno, name, 0o644, oRDWR|oCreate)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func writeAt(t testing.TB, f *client.File, p []byte, off int64) {
	t.Helper()
	for len(p) > 0 {
		n, err := f.Write(bg, p[:min(len(p), 1<<20)], off)
		if err != nil {
			t.Fatalf("write of %d at %d: %v", len(p), off, err)
		}
		p, off = p[n:], off+int64(n)
	}
}

func readAll(t testing.TB, f *client.File, n int) []byte {
	t.Helper()
	var out []byte
	buf := make([]byte, 1<<20)
	for {
		k, err := f.Read(bg, buf, int64(len(out)))
		if err != nil {
			t.Fatalf("read at %d: %v", len(out), err)
		}
		if k == 0 {
			break
		}
		out = append(out, buf[:k]...)
	}
	if len(out) != n {
		t.Fatalf("read %d bytes, want %d", len(out), n)
	}
	return out
}

func check(t testing.TB, got, want []byte) {
	t.Helper()
	if !bytes.Equal(got, want) {
		i := 0
		for i < min(len(got), len(want)) && got[i] == want[i] {
			i++
		}
		t.Fatalf("bytes differ: %d against %d, first at %d", len(got), len(want), i)
	}
}

func TestWrittenBytesAreReadByThisClientAtOnceAndByOthersAfterClose(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		a, b := c.dial(), c.dial()
		f := create(t, a, "x")
		want := random(3<<20+12345, 1)
		writeAt(t, f, want, 0)
		check(t, readAll(t, f, len(want)), want)
		if attr := must[dfs.Attr](t)(a.GetAttr(bg, f.Ino())); attr.Size != uint64(len(want)) || attr.Alloc == 0 {
			t.Fatalf("size %d, alloc %d", attr.Size, attr.Alloc)
		}
		if err := f.Flush(bg); err != nil {
			t.Fatal(err)
		}
		check(t, must[[]byte](t)(b.ReadFile(bg, root, "/x")), want)
		check(t, readAll(t, f, len(want)), want)
		f.Release()
		g := must[*client.File](t)(a.Open(bg, root, f.Ino(), oRead))
		check(t, readAll(t, g, len(want)), want)
		g.Release()
	})
}

func TestOneFsyncIsOneCommit(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		for i := range 10 {
			writeAt(t, f, random(4096, uint64(i)), int64(i)*4096)
			before := c.master.commits.Load()
			if err := f.Fsync(bg, false); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // it may come after the fsync
			if n := c.master.commits.Load() - before; n != 1 {
				t.Fatalf("%d commits for one fsync", n)
			}
		}
	})
}

func TestManyFsyncsShareCommits(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		const threads, rounds = 16, 20
		var wg sync.WaitGroup
		for i := range threads {
			f := create(t, fs, fmt.Sprint(i))
			wg.Go(func() {
				defer f.Release()
				for r := range rounds {
					writeAt(t, f, random(4096, uint64(i*1000+r)), int64(r)*4096)
					if err := f.Fsync(bg, true); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		st := fs.Stats().Append
		if st.Commits >= threads*rounds/2 || st.Records >= threads*rounds/2+threads {
			t.Errorf("%d fsyncs took %d commits and %d records", threads*rounds, st.Commits, st.Records)
		}
		for i := range threads {
			got := must[[]byte](t)(c.dial().ReadFile(bg, root, fmt.Sprintf("/%d", i)))
			for r := range rounds {
				check(t, got[r*4096:(r+1)*4096], random(4096, uint64(i*1000+r)))
			}
			if i == 2 {
				break
			}
		}
	})
}

func TestSmallFilesShareRecords(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		const files = 200
		var open []*client.File
		for i := range files {
			f := create(t, fs, fmt.Sprint(i))
			open = append(open, f)
		}
		for i, f := range open {
			writeAt(t, f, random(100+i*7, uint64(i)), 0)
		}
		if err := fs.Sync(bg); err != nil {
			t.Fatal(err)
		}
		for _, f := range open {
			f.Release()
		}
		if st := fs.Stats(); st.Append.Records > files/20 || st.Append.Commits > files/20 || st.Inodes != 0 {
			t.Errorf("%+v", st)
		}
		eventually(t, 5*time.Second, func() bool { return fs.Stats().DirtyBytes == 0 })
		other := c.dial()
		for i := range files {
			check(t, must[[]byte](t)(other.ReadFile(bg, root, fmt.Sprintf("/%d", i))), random(100+i*7, uint64(i)))
		}
	})
}

func TestBackgroundWritesBackInASecond(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		writeAt(t, f, []byte("hello"), 0)
		eventually(t, 2*time.Second, func() bool { return c.master.committed(fs, f.Ino()).GetSize() == 5 })
	})
}

func eventually(t testing.TB, d time.Duration, cond func() bool) {
	t.Helper()
	end := time.Now().Add(d)
	for !cond() {
		if time.Now().After(end) {
			t.Fatal("it never came true")
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// The reply of the leader is from before the commit, and arrives when the client has forgotten the
// commit.
func TestAttributesCountACommitDuringTheRequest(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f, _, err := fs.Create(bg, root, dfs.RootIno, "f", 0o600, oCreate|oExcl|oRDWR)
		if err != nil {
			t.Fatal(err)
		}
		writeAt(t, f, []byte("abcde"), 0)
		f.Release()
		commit := func() {
			if err := fs.Sync(bg); err != nil {
				t.Error(err)
			}
		}
		c.master.slowAttr.Store(&commit)
		attr, err := fs.Lookup(bg, dfs.Cred{}, dfs.RootIno, "f") // the leader has to check these rights
		if err != nil || attr.Size != 5 || c.master.slowAttr.Load() != nil {
			t.Fatalf("size %d after 5 bytes were written: %v", attr.Size, err)
		}
	})
}

// The client has requested the extents of an open file without a lease, while another client was
// changing the file. Then a lease comes with another reply.
func TestLeaseDoesNotCoverOlderExtents(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs, other := c.dial(), c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		must[dfs.Attr](t)(fs.Link(bg, root, f.Ino(), dfs.RootIno, "y"))
		writeAt(t, f, []byte("old"), 0)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		g := must[*client.File](t)(other.Open(bg, root, f.Ino(), oRDWR))
		defer g.Release()
		must[dfs.Attr](t)(other.SetAttr(bg, root, f.Ino(), client.SetAttr{MtimeNow: true}))
		c.master.unleased.Store(true)
		check(t, readAll(t, f, 3), []byte("old"))
		if err := g.Fallocate(bg, dfs.FallocPunchHole|dfs.FallocKeepSize, 0, 3); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // until the leader has forgotten the conflict
		if _, err := fs.ReadDir(bg, root, dfs.RootIno, 0, 10, true); err != nil || fs.Stats().Leases < 2 {
			t.Fatalf("list: %v; %d leases", err, fs.Stats().Leases)
		}
		check(t, readAll(t, f, 3), make([]byte, 3))
	})
}

func TestTruncate(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs, other := c.dial(), c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		data := random(2<<20, 3)
		writeAt(t, f, data, 0)
		set := func(n uint64) {
			t.Helper()
			if attr := must[dfs.Attr](t)(fs.SetAttr(bg, root, f.Ino(), client.SetAttr{Size: &n, Handle: true})); attr.Size != n {
				t.Fatalf("size %d, want %d", attr.Size, n)
			}
		}
		set(100_000)
		check(t, readAll(t, f, 100_000), data[:100_000])
		set(300_000)
		want := append(bytes.Clone(data[:100_000]), make([]byte, 200_000)...)
		check(t, readAll(t, f, 300_000), want)
		check(t, must[[]byte](t)(other.ReadFile(bg, root, "/x")), want)
		set(0)
		readAll(t, f, 0)
		writeAt(t, f, []byte("new"), 0)
		check(t, readAll(t, f, 3), []byte("new"))
		g := must[*client.File](t)(fs.Open(bg, root, f.Ino(), oWrite|oTrunc))
		g.Release()
		readAll(t, f, 0)
	})
}

// The client may submit dirty bytes at any time, except those that a truncation is about to
// discard.
func TestDirtyBytesDoNotUndoATruncation(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs, other := c.dial(), c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		for _, fail := range []bool{false, true} {
			writeAt(t, f, []byte("written"), 0)
			synced, applied := make(chan error, 1), make(chan struct{})
			hook := func(req *metapb.MutateRequest) {
				switch m := req.Mutations[0]; {
				case m.GetSetAttr() != nil:
					go func() { synced <- f.Fsync(bg, false) }()
					time.Sleep(100 * time.Millisecond) // for it to get on
					if fail {
						m.GetSetAttr().Ino = 12345
					}
				case m.GetCommit() != nil:
					<-applied
				}
			}
			c.master.mutateHook.Store(&hook)
			zero, want := uint64(0), []byte(nil)
			_, err := fs.SetAttr(bg, root, f.Ino(), client.SetAttr{Size: &zero, Handle: true})
			if fail {
				want = []byte("written")
			}
			if (err != nil) != fail {
				t.Errorf("truncation: %v", err)
			}
			close(applied)
			if err := <-synced; err != nil {
				t.Error(err)
			}
			c.master.mutateHook.Store(nil)
			check(t, must[[]byte](t)(other.ReadFile(bg, root, "/x")), want)
			check(t, readAll(t, f, len(want)), want)
		}
	})
}

// The leader has made a cancelled truncation or not. Bytes behind the new end must not outlive the
// others.
func TestCancelledTruncationIsWholeOrNone(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		data := random(100_010, 3)
		writeAt(t, f, data[:100_000], 0)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		writeAt(t, f, data[100_000:], 100_000)
		c.master.loseReply.Store(1 << 30)
		ctx, cancel := context.WithTimeout(bg, 200*time.Millisecond)
		defer cancel()
		if _, err := fs.SetAttr(ctx, root, f.Ino(), client.SetAttr{Size: new(uint64(50_000)), Handle: true}); err == nil {
			t.Fatal("the answer came")
		}
		c.master.loseReply.Store(0)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		if attr := must[dfs.Attr](t)(f.Attr(bg)); attr.Size != 50_000 {
			check(t, readAll(t, f, len(data)), data)
		}
	})
}

// A cancelled change reaches the leader late. The leader does not know yet that it was cancelled,
// because an earlier change has no reply. It must not be made after the client's next change.
func TestCancelledChangeIsNotMadeLater(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		writeAt(t, f, []byte("synced"), 0)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		writeAt(t, f, []byte(", too"), 6)
		asked, earlier, late := make(chan bool, 1), make(chan bool), make(chan bool)
		hook := func(req *metapb.MutateRequest) {
			switch m := req.Mutations[0]; {
			case m.GetCreate() != nil:
				asked <- true
				<-earlier
			case m.GetSetAttr() != nil:
				<-late
			}
		}
		c.master.mutateHook.Store(&hook)
		made := make(chan error, 1)
		go func() {
			_, err := fs.Mkdir(bg, dfs.Cred{}, dfs.RootIno, "dir", 0o755)
			made <- err
		}()
		<-asked
		ctx, cancel := context.WithTimeout(bg, 100*time.Millisecond)
		defer cancel()
		if _, err := fs.SetAttr(ctx, root, f.Ino(), client.SetAttr{Size: new(uint64(3)), Handle: true}); err == nil {
			t.Fatal("the answer came")
		}
		time.AfterFunc(500*time.Millisecond, func() { close(earlier) })
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		close(late)
		if err := <-made; err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		check(t, readAll(t, f, 11), []byte("synced, too"))
	})
}

func TestTimesSetAfterAWriteStay(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		writeAt(t, f, []byte("hello"), 0)
		old := dfs.Time{Sec: 1000, Nsec: 5}
		must[dfs.Attr](t)(fs.SetAttr(bg, root, f.Ino(), client.SetAttr{Mtime: &old}))
		if err := f.Flush(bg); err != nil {
			t.Fatal(err)
		}
		f.Release()
		if attr := must[dfs.Attr](t)(fs.Stat(bg, "/x")); attr.Mtime != old || attr.Size != 5 {
			t.Errorf("mtime %v size %d", attr.Mtime, attr.Size)
		}
	})
}

func TestAppendFlag(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		writeAt(t, f, []byte("0123456789"), 0)
		a := must[*client.File](t)(fs.Open(bg, root, f.Ino(), oWrite|oAppend))
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for range 50 {
					if _, err := a.Write(bg, []byte("abcd"), 0); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		got := readAll(t, f, 10+8*50*4)
		check(t, got[10:], bytes.Repeat([]byte("abcd"), 400))
		if _, err := a.Read(bg, make([]byte, 1), 0); !errors.Is(err, dfs.EBADF) {
			t.Errorf("read of a file open for writing: %v", err)
		}
		a.Release()
		f.Release()
	})
}

func TestSyncFlagIsDurableWhenWriteReturns(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs, other := c.dial(), c.dial()
		f, _, err := fs.Create(bg, root, dfs.RootIno, "x", 0o644, oWrite|oSync)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Release()
		writeAt(t, f, []byte("now"), 0)
		check(t, must[[]byte](t)(other.ReadFile(bg, root, "/x")), []byte("now"))
	})
}

func TestDirectReadSeesOtherClients(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		a, b := c.dial(), c.dial()
		f := create(t, a, "x")
		defer f.Release()
		writeAt(t, f, []byte("one"), 0)
		if err := f.Flush(bg); err != nil {
			t.Fatal(err)
		}
		g := must[*client.File](t)(b.Open(bg, root, f.Ino(), oDirect))
		defer g.Release()
		check(t, readAll(t, g, 3), []byte("one"))
		writeAt(t, f, []byte("three"), 0)
		if err := f.Flush(bg); err != nil {
			t.Fatal(err)
		}
		check(t, readAll(t, g, 5), []byte("three"))
	})
}

func TestNamespace(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		d := must[dfs.Attr](t)(fs.MkdirAll(bg, root, "/a/b/c", 0o755))
		for i := range 300 {
			must[dfs.Attr](t)(fs.Mknod(bg, root, d.Ino, fmt.Sprintf("f%03d", i), 0o600, 0))
		}
		names := map[string]bool{}
		for cookie := uint64(0); ; {
			l := must[client.Listing](t)(fs.ReadDir(bg, root, d.Ino, cookie, 64, true))
			for _, e := range l.Entries {
				names[e.Name] = true
				cookie = e.Cookie
				if e.Attr.Ino != e.Ino {
					t.Fatalf("%+v", e)
				}
			}
			if l.End {
				break
			}
		}
		if len(names) != 300 {
			t.Errorf("%d names", len(names))
		}
		must[dfs.Attr](t)(fs.Symlink(bg, root, dfs.RootIno, "s", "a/b/../b/c"))
		if a := must[dfs.Attr](t)(fs.Stat(bg, "/s/f007")); a.Type() != dfs.TypeFile {
			t.Errorf("%o", a.Mode)
		}
		if err := fs.Rename(bg, root, d.Ino, "f001", dfs.RootIno, "moved", dfs.RenameNoReplace); err != nil {
			t.Error(err)
		}
		moved := must[dfs.Attr](t)(fs.Stat(bg, "/moved"))
		if a := must[dfs.Attr](t)(fs.Link(bg, root, moved.Ino, d.Ino, "again")); a.Nlink != 2 {
			t.Errorf("nlink %d", a.Nlink)
		}
		if err := fs.Unlink(bg, root, dfs.RootIno, "moved"); err != nil {
			t.Error(err)
		}
		if _, err := fs.Stat(bg, "/moved"); !errors.Is(err, dfs.ENOENT) {
			t.Error(err)
		}
		if err := fs.Rmdir(bg, root, dfs.RootIno, "a"); !errors.Is(err, dfs.ENOTEMPTY) {
			t.Error(err)
		}
		if err := fs.SetXattr(bg, root, moved.Ino, "user.k", []byte("v"), 0); err != nil {
			t.Error(err)
		}
		if v := must[[]byte](t)(fs.GetXattr(bg, root, moved.Ino, "user.k")); string(v) != "v" {
			t.Errorf("%q", v)
		}
		if l := must[[]string](t)(fs.ListXattr(bg, root, moved.Ino)); len(l) != 1 {
			t.Error(l)
		}
		if err := fs.RemoveXattr(bg, root, moved.Ino, "user.k"); err != nil {
			t.Error(err)
		}
		must[dfs.StatFS](t)(fs.StatFS(bg))
		if _, _, err := fs.Create(bg, root, d.Ino, "f002", 0o600, oExcl|oCreate); !errors.Is(err, dfs.EEXIST) {
			t.Error(err)
		}
		if _, _, err := fs.Create(bg, root, dfs.RootIno, "a", 0o600, oCreate); !errors.Is(err, dfs.EISDIR) {
			t.Error(err)
		}
		if err := fs.WriteFile(bg, root, "/a/file", random(100, 1), 0o600); err != nil {
			t.Error(err)
		}
		if err := fs.WriteFile(bg, root, "/a/file", []byte("less"), 0o600); err != nil {
			t.Error(err)
		}
		check(t, must[[]byte](t)(fs.ReadFile(bg, root, "/a/file")), []byte("less"))
	})
}

func TestRenameWritesBackFirst(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs, other := c.dial(), c.dial()
		f := create(t, fs, "new")
		defer f.Release()
		writeAt(t, f, []byte("content"), 0)
		create(t, fs, "old").Release()
		if err := fs.Rename(bg, root, dfs.RootIno, "new", dfs.RootIno, "old", 0); err != nil {
			t.Fatal(err)
		}
		if size := c.master.committed(fs, f.Ino()).GetSize(); size != 7 {
			t.Errorf("renamed with %d committed bytes", size)
		}
		check(t, must[[]byte](t)(other.ReadFile(bg, root, "/old")), []byte("content"))
	})
}

func TestErasureCoding(t *testing.T) {
	layout := must[dfs.Layout](t)(dfs.EC(2, 1))
	withCluster(t, clusterOptions{servers: 3, layout: layout}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		want := random(5<<20+999, 5)
		if err := fs.WriteFile(bg, root, "/x", want, 0o600); err != nil {
			t.Fatal(err)
		}
		for i := range c.chunks {
			other := c.dial()
			check(t, must[[]byte](t)(other.ReadFile(bg, root, "/x")), want)
			c.chunks[i].kill()
			check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), want)
			c.chunks[i].start()
		}
	})
}

func TestChunkServerDiesInTheMiddleOfAStream(t *testing.T) {
	for _, at := range []int64{1, 7, 30} {
		t.Run(fmt.Sprint(at), func(t *testing.T) {
			withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
				fs := c.dial()
				f := create(t, fs, "x")
				want := random(32<<20, uint64(at))
				writeAt(t, f, want[:at<<20], 0)
				c.chunks[1].kill()
				writeAt(t, f, want[at<<20:], at<<20)
				if err := f.Fsync(bg, false); err != nil {
					t.Fatal(err)
				}
				f.Release()
				check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), want)
				// The client uses it again when it is back.
				c.chunks[1].start()
				time.Sleep(time.Minute) // until the repair is over
				var writes atomic.Int64
				c.chunks[1].disk.Fail(disk.Rule{Op: disk.OpWrite, Path: fragments, Do: func() { writes.Add(1) }})
				eventually(t, 10*time.Second, func() bool {
					if err := fs.WriteFile(bg, root, "/y", want[:100], 0o600); err != nil {
						t.Fatal(err)
					}
					return writes.Load() > 0
				})
			})
		})
	}
}

func TestHangingChunkServerIsADelayOnly(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		writeAt(t, f, []byte("one"), 0)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		defer c.chunks[2].disk.Fail(disk.Rule{Op: disk.OpSync, Path: fragments, Delay: time.Minute})()
		writeAt(t, f, []byte("two"), 3)
		start := time.Now()
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		if d := time.Since(start); d > 5*time.Second {
			t.Errorf("took %v", d)
		}
		check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), []byte("onetwo"))
	})
}

func TestTooFewServersWaitsThenTimesOutThenSucceeds(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial(func(cfg *client.Config) { cfg.OpTimeout = time.Second })
		f := create(t, fs, "x")
		defer f.Release()
		writeAt(t, f, []byte("one"), 0)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		for _, s := range c.chunks[1:] {
			s.kill()
		}
		writeAt(t, f, []byte("two"), 3)
		if err := f.Fsync(bg, false); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("fsync with one server: %v", err)
		}
		ctx, cancel := context.WithCancel(bg)
		time.AfterFunc(50*time.Millisecond, cancel)
		if err := f.Fsync(ctx, false); !errors.Is(err, context.Canceled) {
			t.Fatalf("interrupted fsync: %v", err)
		}
		check(t, readAll(t, f, 6), []byte("onetwo"))
		for _, s := range c.chunks[1:] {
			s.start()
		}
		eventually(t, 10*time.Second, func() bool { return f.Fsync(bg, false) == nil })
		check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), []byte("onetwo"))
	})
}

func TestStaleMapIsWrittenAgain(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		c.master.staleNext.Store(2)
		want := random(3<<20, 9)
		writeAt(t, f, want, 0)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		if fs.Stats().Append.Rewritten == 0 {
			t.Error("nothing was written again")
		}
		check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), want)
	})
}

func TestNoSpace(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		writeAt(t, f, []byte("one"), 0)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		for _, s := range c.chunks {
			s.fill()
		}
		writeAt(t, f, []byte("two"), 3)
		if err := f.Fsync(bg, false); !errors.Is(err, dfs.ENOSPC) {
			t.Fatalf("fsync: %v", err)
		}
		if _, err := f.Write(bg, []byte("x"), 0); !errors.Is(err, dfs.ENOSPC) {
			t.Fatalf("write: %v", err)
		}
		// Reads, deletions and emptying files go on.
		check(t, readAll(t, f, 6), []byte("onetwo"))
		g := create(t, fs, "gone")
		g.Release()
		if err := fs.Unlink(bg, root, dfs.RootIno, "gone"); err != nil {
			t.Fatal(err)
		}
		for _, s := range c.chunks {
			s.free()
		}
		eventually(t, 10*time.Second, func() bool { return f.Fsync(bg, false) == nil })
		check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), []byte("onetwo"))

		for _, s := range c.chunks {
			s.fill()
		}
		writeAt(t, f, []byte("six"), 6)
		if err := f.Fsync(bg, false); !errors.Is(err, dfs.ENOSPC) {
			t.Fatalf("fsync: %v", err)
		}
		zero := uint64(0)
		if attr := must[dfs.Attr](t)(fs.SetAttr(bg, root, f.Ino(), client.SetAttr{Size: &zero})); attr.Size != 0 {
			t.Errorf("size %d", attr.Size)
		}
		f.Release()
		eventually(t, 5*time.Second, func() bool { st := fs.Stats(); return st.Inodes == 0 && st.DirtyBytes == 0 })
	})
}

// Bytes that nobody waits for any more would fail each later snapshot, and the unmount.
func TestLastCloseDiscardsWhatIsJustTriedAgain(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		for _, s := range c.chunks {
			s.disk.Fail(disk.Rule{Op: disk.OpWrite, Path: fragments, Delay: 50 * time.Millisecond, Err: syscall.ENOSPC})
		}
		writeAt(t, f, []byte("one"), 0)
		if err := f.Fsync(bg, false); !errors.Is(err, dfs.ENOSPC) {
			t.Fatalf("fsync: %v", err)
		}
		for sent := fs.Stats().Append.Records; fs.Stats().Append.Records == sent; {
			time.Sleep(10 * time.Millisecond)
		}
		f.Release()
		if err := fs.WriteBack(bg); err != nil {
			t.Error(err)
		}
	})
}

func TestOneFullServerIsAvoided(t *testing.T) {
	withCluster(t, clusterOptions{servers: 5}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		c.chunks[0].fill()
		want := random(4<<20, 2)
		if err := fs.WriteFile(bg, root, "/x", want, 0o600); err != nil {
			t.Fatal(err)
		}
		check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), want)
	})
}

func TestLostRepliesTakeEffectOnce(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs, root := c.dial(), dfs.Cred{} // unchecked, so the leader makes each change
		c.master.loseReply.Store(1)
		d, err := fs.Mkdir(bg, root, dfs.RootIno, "d", 0o755)
		if err != nil {
			t.Fatalf("mkdir whose reply was lost: %v", err)
		}
		c.master.loseReply.Store(1)
		f, _, err := fs.Create(bg, root, d.Ino, "x", 0o600, oCreate|oExcl|oRDWR)
		if err != nil {
			t.Fatalf("create whose reply was lost: %v", err)
		}
		writeAt(t, f, []byte("abc"), 0)
		c.master.loseReply.Store(2)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		f.Release()
		c.master.loseReply.Store(1)
		if err := fs.Rename(bg, root, d.Ino, "x", d.Ino, "y", 0); err != nil {
			t.Fatal(err)
		}
		c.master.loseReply.Store(1)
		if err := fs.Unlink(bg, root, d.Ino, "y"); err != nil {
			t.Fatal(err)
		}
	})
}

func TestExpiredSessionDoesNotLoseAnything(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		want := random(2<<20+17, 4)
		writeAt(t, f, want[:1<<20], 0)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		writeAt(t, f, want[1<<20:], 1<<20)
		old := fs.Stats().Session
		c.master.expire()
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		if fs.Stats().Session == old {
			t.Error("the session is still the old one")
		}
		if hb := c.master.lastOpen.Load(); hb == nil || len(hb.Open) != 1 || hb.Open[0] != uint64(f.Ino()) {
			t.Errorf("the heartbeat does not list the open file: %v", hb)
		}
		check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), want)
		c.master.expire()
		must[dfs.Attr](t)(fs.Mkdir(bg, dfs.Cred{}, dfs.RootIno, "d", 0o755))
		c.master.expire()
		eventually(t, 10*time.Second, func() bool {
			return len(c.master.sessions()) > 0 // the heartbeat has noticed
		})
	})
}

// The leader carries out a commit of two files, and the reply is lost with the session. So the
// client repeats the commit. It must know that the files have changed twice since. Else it takes
// that for a change by another client when the session expires once more.
func TestRepeatedCommitCountsTwice(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		files := []*client.File{create(t, fs, "a"), create(t, fs, "b")}
		if err := fs.Sync(bg); err != nil {
			t.Fatal(err)
		}
		c.master.loseMany.Store(true)
		want := []byte("0")
		for round := 0; c.master.loseMany.Load(); round++ {
			if round == 100 {
				t.Fatal("two files are never committed together")
			}
			want = fmt.Append(nil, round)
			for _, f := range files {
				writeAt(t, f, want, 0)
			}
			if err := fs.Sync(bg); err != nil {
				t.Fatal(err)
			}
		}
		for _, f := range files {
			writeAt(t, f, []byte("late"), 10)
		}
		c.master.expire()
		for _, f := range files {
			if err := f.Fsync(bg, true); err != nil {
				t.Errorf("fsync after two expiries: %v", err)
			}
			check(t, readAll(t, f, 14), append(append(want, make([]byte, 10-len(want))...), "late"...))
			f.Release()
		}
	})
}

func TestNewLeaderLearnsAllOpenFiles(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f, g := create(t, fs, "x"), create(t, fs, "y")
		defer f.Release()
		g.Release()
		c.master.stop()
		c.master.start()
		eventually(t, 10*time.Second, func() bool {
			hb := c.master.lastOpen.Load()
			return hb != nil && len(hb.Open) > 0
		})
		if hb := c.master.lastOpen.Load(); len(hb.Open) != 1 || hb.Open[0] != uint64(f.Ino()) {
			t.Errorf("the heartbeat lists %v, want only %d", hb.Open, f.Ino())
		}
	})
}

func TestMasterAwayIsADelay(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		// Without a map, the client does not know where to append.
		eventually(t, 20*time.Second, func() bool { m := fs.ClusterMap(); return m != nil && len(m.Acting) > 0 })
		writeAt(t, f, []byte("one"), 0)
		c.master.stop()
		done := make(chan error, 1)
		go func() { done <- f.Fsync(bg, false) }()
		eventually(t, 20*time.Second, func() bool { return fs.Stats().Append.Records > 0 })
		c.master.start()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), []byte("one"))
	})
}

func TestReadIsServedFromAnotherReplica(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		want := random(3<<20, 8)
		if err := c.dial().WriteFile(bg, root, "/x", want, 0o600); err != nil {
			t.Fatal(err)
		}
		for i, s := range c.chunks {
			s.corrupt.Store(true)
			check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), want)
			if i == 2 {
				break
			}
			s.corrupt.Store(false)
		}
		c.chunks[2].corrupt.Store(false)
		c.chunks[0].kill()
		check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), want)
		c.chunks[1].corrupt.Store(true)
		check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), want)
		c.chunks[2].corrupt.Store(true)
		fs := c.dial(func(cfg *client.Config) { cfg.OpTimeout = time.Second })
		if _, err := fs.ReadFile(bg, root, "/x"); err == nil {
			t.Error("a read of bytes that no server has whole succeeded")
		}
	})
}

func TestLostEverywhereIsEIO(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		if err := c.dial().WriteFile(bg, root, "/x", random(1000, 8), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, s := range c.chunks {
			s.corrupt.Store(true)
		}
		if _, err := c.dial().ReadFile(bg, root, "/x"); !errors.Is(err, dfs.EIO) {
			t.Errorf("%v", err)
		}
	})
}

func TestUnlinkedOpenFileWorks(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		writeAt(t, f, []byte("one"), 0)
		if err := fs.Unlink(bg, root, dfs.RootIno, "x"); err != nil {
			t.Fatal(err)
		}
		writeAt(t, f, []byte("two"), 3)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		check(t, readAll(t, f, 6), []byte("onetwo"))
		f.Release()
	})
}

func TestDirtyMemoryIsBounded(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		const bound = 8 << 20
		fs := c.dial(func(cfg *client.Config) { cfg.DirtyBytes = bound })
		f := create(t, fs, "x")
		data := random(1<<20, 1)
		for i := range 40 {
			writeAt(t, f, data, int64(i)<<20)
			if n := fs.Stats().DirtyBytes; n > bound {
				t.Fatalf("%d dirty bytes", n)
			}
		}
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		f.Release()
		// If no server takes the bytes, a write waits until the bound.
		fs = c.dial(func(cfg *client.Config) { cfg.DirtyBytes = bound; cfg.OpTimeout = 500 * time.Millisecond })
		f = create(t, fs, "y")
		defer f.Release()
		for _, s := range c.chunks {
			s.kill()
		}
		var err error
		for i := 0; i < 40 && err == nil; i++ {
			_, err = f.Write(bg, data, int64(i)<<20)
		}
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("write without memory: %v", err)
		}
		for _, s := range c.chunks {
			s.start()
		}
		eventually(t, 10*time.Second, func() bool { return f.Fsync(bg, false) == nil })
		// gRPC may hold the memory of a message a little longer than the servers take to answer.
		eventually(t, 10*time.Second, func() bool { return fs.Stats().DirtyBytes == 0 })
	})
}

// The bubble of virtual time fails if a goroutine stays.
func TestCloseLeavesNothingBehind(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		writeAt(t, f, random(3<<20, 1), 0)
		f.Release()
		if err := fs.Close(); err != nil {
			t.Fatal(err)
		}
		if err := fs.Close(); err != nil {
			t.Fatal(err)
		}
		check(t, must[[]byte](t)(c.dial().ReadFile(bg, root, "/x")), random(3<<20, 1))
		if _, err := fs.GetAttr(bg, dfs.RootIno); err == nil {
			t.Error("a call after Close succeeded")
		}
	})
}

func TestBadConfig(t *testing.T) {
	for _, cfg := range []client.Config{
		{}, {Masters: []string{"x:1"}, DirtyBytes: 1}, {Masters: []string{"x:1"}, OpTimeout: -1}, {Masters: []string{"x:1"}, CacheBytes: -1},
	} {
		if fs, err := client.Dial(bg, cfg); err == nil {
			t.Errorf("%+v was accepted", cfg)
			_ = fs.Close()
		}
	}
	_, err := client.Dial(bg, client.Config{Masters: []string{"nobody:1"}, OpTimeout: 200 * time.Millisecond, Dialer: rpc.NewMemNetwork().Dialer("client")})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("dial without a master: %v", err)
	}
}

func TestBytesOfAFileThatIsGoneAreReportedOnce(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		writeAt(t, f, []byte("one"), 0)
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		if err := fs.Unlink(bg, root, dfs.RootIno, "x"); err != nil {
			t.Fatal(err)
		}
		writeAt(t, f, []byte("two"), 3)
		c.master.gone.Store(true) // as if the session had been away for too long
		time.Sleep(2 * time.Second)
		if err := f.Fsync(bg, false); !errors.Is(err, dfs.EIO) {
			t.Fatalf("fsync of lost bytes: %v", err)
		}
		if err := f.Flush(bg); err != nil {
			t.Fatalf("reported twice: %v", err)
		}
	})
}

// A process that ends closes inherited descriptors and ignores errors. The program that calls fsync
// must still learn of the lost write.
func TestFsyncReportsAnErrorAgainAfterClose(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		f := create(t, fs, "x")
		defer f.Release()
		writeAt(t, f, []byte("one"), 0)
		if err := fs.Unlink(bg, root, dfs.RootIno, "x"); err != nil {
			t.Fatal(err)
		}
		c.master.gone.Store(true) // as if the session had been away for too long
		time.Sleep(2 * time.Second)
		for _, step := range []struct {
			name string
			call func() error
			want error
		}{
			{"close", func() error { return f.Flush(bg) }, dfs.EIO},
			{"close of another descriptor", func() error { return f.Flush(bg) }, nil},
			{"fsync", func() error { return f.Fsync(bg, false) }, dfs.EIO},
			{"fsync again", func() error { return f.Fsync(bg, false) }, nil},
			{"the last close", func() error { return f.Flush(bg) }, nil},
		} {
			if err := step.call(); !errors.Is(err, step.want) {
				t.Errorf("%s: %v, want %v", step.name, err, step.want)
			}
		}
	})
}
