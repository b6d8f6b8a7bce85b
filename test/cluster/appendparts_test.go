package cluster

import (
	"context"
	"sync"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/disk"
	"dfs/internal/receipt"
)

// The process answers the second part of a direct append, and dies before the first.
func TestPartsOfAnAppendKeepTheirOrderOverATakeover(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		s := newSuccession(t, c)
		f, _, err := s.fs.Create(t.Context(), root, dfs.RootIno, "f", 0o644, oRDWR)
		c.ok(err)
		f.SetHandle(1)
		part := func(request uint64, text string, overtaken int64) {
			r := s.estate.Receipts().Begin(request)
			defer s.estate.Receipts().End(request)
			r.KeepAsPart()
			c.ok(errorOf(f.WriteWith(context.WithValue(t.Context(), receipt.Key{}, r), []byte(text), 0, client.WriteOptions{Append: true, Direct: true, Overtaken: overtaken})))
		}
		part(4, "second", 0)
		f = s.next([]client.Adopted{{Ino: f.Ino(), Flags: oRDWR, Cred: root, Lost: true, Handle: 1}})()[0]
		part(2, "first ", s.estate.Receipts().Parts(f.Ino())[4])
		user{t, "B", c.Client()}.reads("/f", []byte("first second"))
	})
}

// The bound between two parts is for the kernel. A part that has come may wait much longer for the masters.
func TestAppendStaysWholeOverALongOutage(t *testing.T) {
	t.Parallel()
	t.Run("write-back under the lease", func(t *testing.T) { appendInAnOutage(t, 0) })
	t.Run("write-back after its end", func(t *testing.T) { appendInAnOutage(t, 4400*time.Millisecond) })
}

func appendInAnOutage(t *testing.T, after time.Duration) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
		ino := a.create(dfs.RootIno, "f")
		a.ok("sync", a.fs.Sync(t.Context()))
		mine, other := a.open(ino, oRDWR|oAppend), b.open(ino, oRDWR|oAppend)
		var want []byte
		part := func() (took time.Duration) {
			began := time.Now()
			c.ok(errorOf(mine.WritePart(t.Context(), []byte("a"), 0, func() bool { return true })))
			want = append(want, 'a')
			return time.Since(began)
		}
		part()
		a.ok("sync", a.fs.Sync(t.Context()))
		c.Kill("master-1")
		var wg sync.WaitGroup
		wg.Go(func() { b.write(other, []byte("b"), 0) })
		wg.Go(func() { time.Sleep(10 * time.Second); c.Restart("master-1") })
		time.Sleep(after)
		for part() < time.Second {
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(time.Second) // the other client has found the leader too
		part()
		mine.EndWrite()
		wg.Wait()
		b.holds(other, append(want, 'b'))
	})
}

func TestShortTimeoutReturnsNoLeaseWithUnwrittenBytes(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		hasty, err := client.Dial(t.Context(), c.clientConfig(time.Second))
		c.ok(err)
		defer func() { c.ok(hasty.Close()) }()
		a, b := user{t, "A", hasty}, user{t, "B", c.Client()}
		ino := b.create(dfs.RootIno, "f")
		b.ok("sync", b.fs.Sync(t.Context()))
		mine, other := a.open(ino, oRDWR|oAppend), b.open(ino, oRDWR|oAppend)
		defer mine.Release()
		for _, name := range []string{"chunk-1", "chunk-2", "chunk-3"} {
			time.AfterFunc(3*time.Second, c.Disk(name).Fail(disk.Rule{Op: disk.OpSync, Path: "*", Delay: 2 * time.Second}))
		}
		a.write(mine, []byte("a"), 0)
		b.write(other, []byte("b"), 0)
		time.Sleep(20 * time.Second)
		b.holds(other, []byte("ab"))
	})
}

func TestRestOfAnAppendGoesWithItsLostHead(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, w := c.cuttable(t, "A")
		b := user{t, "B", c.Client()}
		for name, next := range map[string]struct {
			after time.Duration
			call  int64 // its length
		}{"the rest waits": {0, 8}, "the rest comes late": {time.Minute, 8}, "a new call": {0, 4}} {
			ino := b.create(dfs.RootIno, name)
			b.ok("sync", b.fs.Sync(t.Context()))
			mine, other := a.open(ino, oRDWR|oAppend), b.open(ino, oRDWR|oAppend)
			options := client.WriteOptions{Append: true, GoesOn: func() bool { return true }, Length: func() int64 { return next.call }}
			part := func(text string) error { return errorOf(mine.WriteWith(t.Context(), []byte(text), 0, options)) }
			c.ok(part("head"))
			w.cut(false)
			b.syncs(other, []byte("other "), 0)
			time.AfterFunc(time.Second, w.mend)
			if time.Sleep(next.after); next.call > 4 {
				a.want(name, part("tail"), dfs.EIO)
				a.want(name+", again", part("tail"), dfs.EIO)
			}
			a.ok(name, part("next"))
			b.holds(other, []byte("other next"))
		}
	})
}
