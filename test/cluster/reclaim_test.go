package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs"
)

// TestNearlyDeadChunksAreRewritten removes most of many small files, hundreds of which are in one record. The
// rest takes about its own space in the end. Writers and new leaders do not disturb that, and no byte changes.
func TestNearlyDeadChunksAreRewritten(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 3, ReclaimEvery: 500 * time.Millisecond, DropWait: 300 * time.Millisecond, ReportInterval: 300 * time.Millisecond})
	ctx := context.Background()
	const all, every, size = 1000, 50, 5000
	name := func(i int) string { return fmt.Sprintf("f%d", i) }
	fs := c.dialNow()
	g := errgroup.Group{}
	g.SetLimit(64) // files written together are packed together
	files := map[string][]byte{}
	for i := range all {
		data := content(uint64(i), size)
		if i%every == 0 {
			files["/"+name(i)] = data
		}
		g.Go(func() error { return fs.WriteFile(ctx, root, "/"+name(i), data, 0o644) })
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	before := c.bytesOnDisk()
	for i := range all {
		if i%every != 0 {
			if err := fs.Unlink(ctx, root, dfs.RootIno, name(i)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := fs.Close(); err != nil { // which seals the chunks
		t.Fatal(err)
	}
	fs = c.dialNow()
	var programs sync.WaitGroup
	var errs error
	programs.Go(func() {
		for n := range uint64(10) {
			for i := 0; i < all; i += 5 * every {
				data := content(1e6*n+uint64(i), size)
				errs = errors.Join(errs, fs.WriteFile(ctx, root, "/"+name(i), data, 0o644))
				files["/"+name(i)] = data
			}
		}
	})
	c.Kill(c.Leader())
	programs.Wait()
	if err := errors.Join(errs, fs.Close()); err != nil {
		t.Fatal(err)
	}
	most := int64(3 * (3*all/every*size + 1<<20))
	c.Eventually("space to be given back", func() error {
		if now := c.bytesOnDisk(); now > most {
			return fmt.Errorf("%d KiB of %d are still taken, want at most %d", now>>10, before>>10, most>>10)
		}
		return nil
	})
	c.whole()
	c.readAll(files)
}

// TestRemovedTreeIsFreedWithoutAClient removes a tree, ends the client, and kills a master. The space is freed
// all the same, and the status shows how much is left until then.
func TestRemovedTreeIsFreedWithoutAClient(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 3, DropWait: 2 * time.Second, ReportInterval: 300 * time.Millisecond})
	ctx := context.Background()
	const folders, files, size = 20, 100, 5000
	fs := c.dialNow()
	g := errgroup.Group{}
	g.SetLimit(64)
	dirs := make([]dfs.Attr, folders)
	for d := range dirs {
		var err error
		if dirs[d], err = fs.MkdirAll(ctx, root, fmt.Sprintf("/tree/%d", d), 0o755); err != nil {
			t.Fatal(err)
		}
		for i := range files {
			g.Go(func() error {
				return fs.WriteFile(ctx, root, fmt.Sprintf("/tree/%d/%d", d, i), content(uint64(d*files+i), size), 0o644)
			})
		}
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	before := c.bytesOnDisk()
	if before < folders*files*size*3 {
		t.Fatalf("%d bytes are on the disks", before)
	}
	for d := range dirs {
		for i := range files {
			if err := fs.Unlink(ctx, root, dirs[d].Ino, fmt.Sprint(i)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := fs.Close(); err != nil {
		t.Fatal(err)
	}
	c.Kill(c.Leader())
	reported := false
	c.Eventually("all of it freed", func() error {
		st, err := c.Status()
		if err != nil {
			return err
		}
		b := st.Backlog
		reported = reported || b.Chunks > 0 && b.Bytes > 0 || st.Orphans > 0
		if now := c.bytesOnDisk(); now > 1<<20 || st.Orphans > 0 || b.Chunks > 0 {
			return fmt.Errorf("%d KiB of %d are still taken, %d orphans, %v", now>>10, before>>10, st.Orphans, b)
		}
		return nil
	})
	if !reported {
		t.Error("the status never had anything to be freed")
	}
}
