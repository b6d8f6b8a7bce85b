package scale

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// BenchmarkScaleDaemonFiles needs 250 bytes of disk for each file.
func BenchmarkScaleDaemonFiles(b *testing.B) {
	eachSize(b, "files", "100000,1000000", func(c *cluster, files int) {
		t := c.fill(files)
		c.part("rates", func() {
			c.report(float64(t.bytes)/float64(files), "B/file")
			c.reportIdle()
			small := newCluster(c.B)
			small.fill(min(files, 1_000_000))
			_, evict := small.cacheTables(), c.cacheTables()
			c.compareLookups(small)
			c.compareCreates(small, 16)
			c.reportDisk(evict())
			c.report(c.master.peak(), "MiB-most")
		})
		c.part("follower", func() {
			follower := c.catchUp(t)
			time.Sleep(10 * time.Second) // until the chunk server knows the new master; else the leader would make the copy
			c.reportCopies(t, follower)
			c.report(c.master.spends(func() {
				c.report(follower.spends(func() { c.tool("check", "--quick") })/float64(files), "µs/file-check-follower")
			})/float64(files), "µs/file-check-leader")
			c.report(max(c.master.peak(), follower.peak()), "MiB-most")
		})
	})
}

// fill gives the cluster its files, and reads one.
func (c *cluster) fill(files int) *tree {
	c.addServer()
	fs, data := c.client(), make([]byte, 32<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // never fails
	top, err := fs.Mkdir(c.Context(), root, dfs.RootIno, "tree", 0o755)
	c.ok(errors.Join(err, fs.WriteFile(c.Context(), root, "/source", data, 0o644)))
	source, err := fs.Lookup(c.Context(), root, dfs.RootIno, "source")
	c.ok(errors.Join(err, fs.Close()))
	r, err := metapb.NewMetaClient(c.conn()).Extents(c.Context(), &metapb.ExtentsRequest{Ino: uint64(source.Ino), Limit: 100})
	c.ok(err)
	t := &tree{top: top.Ino, folders: files / folderFiles, source: slices.DeleteFunc(rpc.ExtentsFromProto(r.Extents), func(e dfs.Extent) bool {
		return e.Len != dfs.RecordBytes || uint64(e.Chunk) != r.Extents[0].Chunk
	})}
	c.copyNow(c.master) // else the leader would make its first copy during the measurements
	c.master.stop(syscall.SIGTERM)
	c.tree, t.bytes = t, c.plant(t)
	c.master.start()
	c.awaitUp()
	fs, dir := c.client(), t.folder(t.folders-1)
	got, err := fs.ReadFile(c.Context(), root, "/tree/"+nameOf(dir)+"/"+nameOf(dir+1))
	c.ok(errors.Join(err, fs.Close()))
	if e := t.extentOf(dir + 1); !bytes.Equal(got, data[e.Off:][e.Start:][:e.Len]) {
		c.Fatal("a file has other bytes than its extent")
	}
	return t
}

// lookups looks up files without leases, so that each one reaches the master.
func (c *cluster) lookups(t *tree, n, callers, among int) {
	var g errgroup.Group
	master := metapb.NewMetaClient(c.conn())
	for range callers {
		g.Go(func() error {
			for range n / callers {
				i := rand.IntN(among)
				dir := t.folder(i / folderFiles)
				ino := dir + 1 + uint64(i%folderFiles)
				r, err := master.Lookup(c.Context(), &metapb.LookupRequest{Parent: dir, Name: []byte(nameOf(ino)), Cred: rpc.CredToProto(root)})
				if r.GetAttr().GetIno() != ino {
					return fmt.Errorf("lookup of %d: %v, %v", ino, r, err)
				}
			}
			return nil
		})
	}
	c.ok(g.Wait())
}

// compareLookups counts each read of a table, also if the kernel has it cached. Lookups of one file show how many reads are
// those of the socket.
func (c *cluster) compareLookups(small *cluster) {
	const n, callers = 1920, 64
	random := func(x *cluster, n int) { x.lookups(x.tree, n, callers, x.tree.folders*folderFiles) }
	for _, x := range []*cluster{c, small} {
		random(x, min(x.tree.folders*folderFiles/100+20_000, 300_000)) // fills the cache
	}
	c.compare(small, "lookup", n, func(x *cluster) { random(x, n) })
	reads := c.master.counter("io", "syscr")
	c.lookups(c.tree, n, callers, 1)
	between := c.master.counter("io", "syscr")
	random(c, n)
	c.report((c.master.counter("io", "syscr")-between-(between-reads))/n, "reads/lookup")
}

// compareCreates has so many programs make synced files.
func (c *cluster) compareCreates(small *cluster, programs int) {
	const n = 300
	clients := map[*cluster]*client.FS{c: c.client(), small: small.client()}
	c.compare(small, "create", n, func(x *cluster) { c.ok(creates(c.Context(), clients[x], x.tree, n, programs)) })
	c.ok(errors.Join(clients[c].Close(), clients[small].Close()))
}

// creates makes synced files in random folders.
func creates(ctx context.Context, fs *client.FS, t *tree, n, programs int) error {
	var g errgroup.Group
	g.SetLimit(programs)
	for range n {
		g.Go(func() error {
			f, _, err := fs.Create(ctx, root, dfs.Ino(t.folder(rand.IntN(t.folders))), fmt.Sprint(rand.Uint64()), 0o644, syscall.O_CREAT|syscall.O_EXCL|syscall.O_RDWR)
			if err != nil {
				return err
			}
			defer f.Release()
			return f.Fsync(ctx, false)
		})
	}
	return g.Wait()
}

// catchUp adds an empty master while a client creates files as fast as it can.
func (c *cluster) catchUp(t *tree) *daemon {
	fs, made := c.client(), 0
	d := c.newMaster("master-2", "--join", c.master.addr)
	for end := time.Now().Add(patience); !slices.ContainsFunc(c.status().Masters, func(m *adminpb.Master) bool { return m.Role == "follower" }); made += 1000 {
		if c.ok(creates(c.Context(), fs, t, 1000, 16)); time.Now().After(end) {
			c.Fatal("the new master does not catch up")
		}
	}
	c.ok(fs.Close())
	if strings.Contains(d.log(), "leading=true") {
		c.Fatal("the new master has caused an election")
	}
	c.report(float64(made), "creates-during-catch-up")
	c.report(float64(strings.Count(c.master.log(), "sending a snapshot")), "snapshots-to-catch-up")
	return d
}

var copied = regexp.MustCompile(`copied the metadata to chunk servers.*bytes\W+(\d+)`)

// copyNow waits for a master's next copy, and returns its bytes.
func (c *cluster) copyNow(by *daemon) float64 {
	from := len(by.log())
	c.tool("config", "set", "backup-every=1s")
	c.await("a copy", func() bool { return copied.MatchString(by.log()[from:]) })
	c.tool("config", "set", "backup-every=24h")
	return c.number(copied.FindStringSubmatch(by.log()[from:])[1])
}

// reportCopies reports what one chunk server gets.
func (c *cluster) reportCopies(t *tree, follower *daemon) {
	c.report(follower.spends(func() { c.report(c.copyNow(follower)/1e6, "MB-first-copy") })/1e6, "s-first-copy")
	c.report(c.copyNow(follower)/1e6, "MB-copy-after-a-setting")
	fs := c.client()
	c.ok(errors.Join(creates(c.Context(), fs, t, 1000, 16), fs.Close()))
	c.report(c.copyNow(follower)/1e6, "MB-copy-after-1000-creates")

	// Each second stands for an hour. The figure has all that the server reads, also its reports and gossip.
	const hours = 10
	from := len(follower.log())
	c.tool("config", "set", "backup-every=1s")
	c.await("a copy", func() bool { return copied.MatchString(follower.log()[from:]) })
	read := c.chunk.counter("io", "rchar")
	time.Sleep(hours * time.Second)
	c.report((c.chunk.counter("io", "rchar")-read)/hours, "B/idle-copy")
}
