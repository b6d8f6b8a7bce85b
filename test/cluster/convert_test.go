package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// keptAs counts the extents of a file with a layout, and those without it.
func (c *Cluster) keptAs(path string, layout dfs.Layout) (so, otherwise int) {
	c.t.Helper()
	err := c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		so, otherwise = 0, 0
		r, err := adminpb.NewAdminClient(conn).Where(ctx, &adminpb.WhereRequest{Path: path})
		for _, e := range r.GetExtents() {
			if dfs.ChunkID(e.Chunk).Layout() == layout {
				so++
			} else {
				otherwise++
			}
		}
		if err == nil && (r.Errno != 0 || dfs.Layout(r.Layout) != layout) {
			err = fmt.Errorf("errno %d, layout %v", r.Errno, dfs.Layout(r.Layout))
		}
		return err
	})
	if err != nil {
		c.t.Fatalf("%s: %v", path, err)
	}
	return so, otherwise
}

// overwrite writes pieces over a file and syncs each, until stop is called. data is then the content of the
// file.
func overwrite(t *testing.T, f *client.File, data []byte, seed uint64) (stop func()) {
	ended := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		rnd := rand.New(rand.NewPCG(seed, 7))
		for i := uint64(0); ; i++ {
			select {
			case <-ended:
				return
			default:
			}
			piece := content(seed*1000+i, 1+rnd.IntN(100_000))
			off := rnd.IntN(len(data) - len(piece))
			copy(data[off:], piece)
			if _, err := f.Write(context.Background(), piece, int64(off)); err != nil {
				t.Errorf("write: %v", err)
				return
			}
			if err := f.Fsync(context.Background(), false); err != nil {
				t.Errorf("fsync: %v", err)
				return
			}
		}
	})
	return func() {
		close(ended)
		wg.Wait()
	}
}

// TestFilesAreConvertedWhileTheyAreWritten converts files from copies to erasure coding and back, while a
// program overwrites and syncs one of them.
func TestFilesAreConvertedWhileTheyAreWritten(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 6})
	ctx := context.Background()
	files := c.writeSome("plain")
	fs := c.Client()
	busy := content(5, 3<<20)
	if err := fs.WriteFile(ctx, root, "/busy", busy, 0o644); err != nil {
		t.Fatal(err)
	}
	f, err := fs.OpenPath(ctx, root, "/busy", uint32(os.O_RDWR), 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Release()
	ec, err := dfs.EC(4, 2)
	if err != nil {
		t.Fatal(err)
	}
	for round, layout := range []dfs.Layout{ec, dfs.DefaultLayout} {
		stop := overwrite(t, f, busy, uint64(round))
		mover := c.dialNow()
		before := map[string]dfs.Attr{}
		for name := range files {
			attr, err := mover.Stat(ctx, name)
			if err != nil {
				t.Fatal(err)
			}
			before[name] = attr
			if moved, err := mover.Convert(ctx, attr.Ino, layout, nil); err != nil || moved.Left > 0 || moved.Bytes != uint64(len(files[name])) {
				t.Fatalf("%s: %+v, %v", name, moved, err)
			}
		}
		if _, err := mover.Convert(ctx, f.Ino(), layout, nil); err != nil {
			t.Fatal(err)
		}
		stop()
		if err := f.Fsync(ctx, false); err != nil {
			t.Fatal(err)
		}
		if moved, err := mover.Convert(ctx, f.Ino(), layout, nil); err != nil || moved.Left > 0 {
			t.Fatalf("busy: %+v, %v", moved, err)
		}
		if err := mover.Close(); err != nil {
			t.Fatal(err)
		}
		got := make([]byte, len(busy))
		if n, err := f.Read(ctx, got, 0); err != nil || n != len(got) || !bytes.Equal(got, busy) {
			t.Fatalf("who writes reads %d of %d bytes right, %v", common(got, busy), len(busy), err)
		}
		want := map[string][]byte{"/busy": busy}
		for name, data := range files {
			want[name] = data
		}
		c.readAll(want)
		after := c.dialNow()
		for name, attr := range before {
			now, err := after.Stat(ctx, name)
			if err != nil || now.Mtime != attr.Mtime || now.Ctime != attr.Ctime || now.Size != attr.Size || now.Alloc != attr.Alloc {
				t.Errorf("%s was %+v, is %+v, %v", name, attr, now, err)
			}
		}
		if err := after.Close(); err != nil {
			t.Fatal(err)
		}
		for name := range want {
			if so, otherwise := c.keptAs(name, layout); otherwise > 0 || so == 0 {
				t.Errorf("%s: %d extents are kept as %v, %d are not", name, so, layout, otherwise)
			}
		}
		if t.Failed() {
			return
		}
	}
	if found, _ := c.check(&adminpb.CheckRequest{Quick: true}); len(found) > 0 {
		t.Errorf("%v", found)
	}
}

// TestFilesAreConvertedThoughAServerWasRemoved uses a policy that needs one server more than there are. New
// files still get it, and so do existing ones.
func TestFilesAreConvertedThoughAServerWasRemoved(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 4})
	ctx := context.Background()
	files := c.writeSome("plain")
	ec, err := dfs.EC(2, 2)
	if err != nil {
		t.Fatal(err)
	}
	fs := c.Client()
	if err := fs.SetPolicy(ctx, root, dfs.RootIno, ec); err != nil {
		t.Fatal(err)
	}
	c.Kill("chunk-4")
	c.Eventually("removal of chunk-4", func() error { return c.setServer("chunk-4", adminpb.SetServerRequest_REMOVE) })
	for name, data := range files {
		attr, err := fs.Stat(ctx, name)
		if err != nil {
			t.Fatal(err)
		}
		if moved, err := fs.Convert(ctx, attr.Ino, ec, nil); err != nil || moved.Left > 0 || moved.Bytes != uint64(len(data)) {
			t.Errorf("%s: %+v, %v", name, moved, err)
		}
	}
	c.readAll(files)
}

// Callers go on after ESTALE, but take EIO for damage.
func TestFileThatIsRemovedDuringItsConversionIsStale(t *testing.T) {
	t.Parallel()
	c, ctx := Start(t, Options{ChunkServers: 3}), t.Context()
	fs := c.Client()
	if err := fs.WriteFile(ctx, root, "/f", bytes.Repeat([]byte("x"), 10*dfs.RecordBytes), 0o644); err != nil {
		t.Fatal(err)
	}
	attr, err := fs.Stat(ctx, "/f")
	if err := errors.Join(err, fs.Close()); err != nil {
		t.Fatal(err)
	}
	other := c.Client()
	remove := sync.OnceValue(func() error {
		err := other.Unlink(ctx, root, dfs.RootIno, "f")
		for end := time.Now().Add(time.Minute); err == nil && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			err = c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
				reply, err := metapb.NewMetaClient(conn).Extents(ctx, &metapb.ExtentsRequest{Ino: uint64(attr.Ino), Limit: 1})
				return cmp.Or(err, dfs.Errno(reply.GetErrno()).Err())
			})
		}
		return err
	})
	one, _ := dfs.Copies(1)
	if _, err := c.Client().Convert(ctx, attr.Ino, one, func(uint64) { _ = remove() }); !errors.Is(err, dfs.ESTALE) {
		t.Errorf("conversion: %v; removal: %v", err, remove())
	}
}
