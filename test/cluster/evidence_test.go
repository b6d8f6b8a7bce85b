package cluster

import (
	"context"
	"fmt"
	"path"
	"slices"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/gossip"
	"dfs/internal/disk"
	"dfs/proto/adminpb"
	"dfs/proto/chunkpb"
)

// These tests have a second fault come between the evidence for a step and that step.

// oneChunk writes the file /f with a policy, and returns the servers that have it.
func (c *Cluster) oneChunk(t *testing.T, policy string, data []byte) []*chunk {
	layout, err := dfs.ParseLayout(policy)
	c.ok(err)
	c.briefly(t, func(u user) {
		u.ok("policy", u.fs.SetPolicy(t.Context(), root, dfs.RootIno, layout))
		u.writeFile("/f", data)
	})
	c.whole()
	return c.withChunks()
}

func (c *Cluster) withChunks() []*chunk {
	return slices.DeleteFunc(slices.Clone(c.chunks), func(s *chunk) bool { return c.held(s.name) == 0 })
}

// untilCopied changes a server, and returns the server that has just copied the only chunk. Its group has not moved yet.
func (c *Cluster) untilCopied(from *chunk, change *adminpb.SetServerRequest) *chunk {
	for _, s := range c.chunks { // so that no copy ends together with a round of the leader
		c.Disk(s.name).Fail(disk.Rule{Op: disk.OpSync, Path: "*.part", Delay: 333 * time.Millisecond})
	}
	c.ok(c.change(change))
	for len(c.withChunks()) < 2 {
		time.Sleep(10 * time.Millisecond)
	}
	return slices.DeleteFunc(c.withChunks(), func(s *chunk) bool { return s == from })[0]
}

func (c *Cluster) drainUntilCopied(from *chunk) *chunk {
	return c.untilCopied(from, &adminpb.SetServerRequest{Name: from.name, Change: adminpb.SetServerRequest_DRAIN})
}

func TestMoveOutlivesTheLossOfItsCopy(t *testing.T) {
	guarded(t, Options{Masters: 1, ChunkServers: 4}, func(t *testing.T, c *Cluster) {
		data := content(1, 20_000)
		from := c.oneChunk(t, "copies=1", data)[0]
		to := c.drainUntilCopied(from)
		store := to.server.Store()
		c.ok(store.Delete(store.Chunks()[0]))
		c.awaitServer(from.name, "to be drained", func(s *adminpb.Server) bool { return s.Groups == 0 })
		if c.held(to.name) == 0 {
			t.Fatal("the drained server has the only copy")
		}
		c.Kill(to.name)
		c.names("SERVER_DRAINED", "keep its disks")
	})
}

func TestSurplusCopyOutlivesItsRottenReplacement(t *testing.T) {
	guarded(t, Options{Masters: 1, ChunkServers: 4}, func(t *testing.T, c *Cluster) {
		data := content(1, 20_000)
		from := c.oneChunk(t, "copies=1", data)[0]
		other := c.chunks[(slices.Index(c.chunks, from)+1)%len(c.chunks)]
		to := c.untilCopied(from, &adminpb.SetServerRequest{Name: other.name, Change: adminpb.SetServerRequest_WEIGHT, Weight: 1 << 24})
		c.rot(to.fs, "/", data[:100])
		c.awaitServer(from.name, "to be empty", func(*adminpb.Server) bool { return c.held(from.name) == 0 })
		c.ok(c.verify())
	})
}

func TestDrainEndsOnlyWithCopiesThatWereReadBack(t *testing.T) {
	guarded(t, Options{Masters: 1, ChunkServers: 4}, func(t *testing.T, c *Cluster) {
		data := content(1, 20_000)
		from := c.oneChunk(t, "copies=1", data)[0]
		c.rot(c.drainUntilCopied(from).fs, "/", data[:100])
		c.Eventually("the removal", func() error { return c.setServer(from.name, adminpb.SetServerRequest_REMOVE) })
		c.Kill(from.name)
		c.briefly(t, func(u user) { u.reads("/f", data) })
	})
}

func TestCopyForOnePositionDoesNotCountForAnother(t *testing.T) {
	guarded(t, Options{Masters: 1, ChunkServers: 4}, func(t *testing.T, c *Cluster) {
		home := c.oneChunk(t, "ec=2+1", content(1, 20_000))
		to := c.chunks[slices.IndexFunc(c.chunks, func(s *chunk) bool { return !slices.Contains(home, s) })]
		id := home[1].server.Store().Chunks()[0]
		want, _ := home[1].server.Store().Stat(id)
		c.Disk(to.name).Fail(disk.Rule{Op: disk.OpSync, Path: "*.part", Times: 1, Delay: 8 * time.Second})
		c.ok(c.setServer(home[0].name, adminpb.SetServerRequest_DRAIN))
		time.Sleep(6 * time.Second)
		c.Kill(home[1].name)
		c.ok(c.change(&adminpb.SetServerRequest{Name: home[1].name, Change: adminpb.SetServerRequest_REMOVE, Force: true}))
		time.Sleep(15 * time.Second)
		if got, ok := to.server.Store().Stat(id); !ok || got.Fragment != want.Fragment {
			t.Errorf("it has %+v, want fragment %d", got, want.Fragment)
		}
	})
}

func TestMaintenanceCountsServersThatTheMapStillHas(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.oneChunk(t, "ec=2+1", content(1, 20_000))
		maintain := func(name string) error {
			return c.change(&adminpb.SetServerRequest{Name: name, Change: adminpb.SetServerRequest_MAINTENANCE, ForNanos: int64(time.Hour)})
		}
		c.ok(maintain("chunk-1"))
		if maintain("chunk-2") == nil {
			t.Error("two of three servers may stop")
		}
		c.replaceLeader()
		c.whole()
		user{t: t}.mentions(fmt.Sprint(maintain("chunk-2")), "until chunk-1 is back")
		c.Kill("chunk-1")
		c.Restart("chunk-1")
		time.Sleep(5 * time.Second)
		c.replaceLeader()
		c.Eventually("the next maintenance", func() error { return maintain("chunk-2") })
		if c.Kill("chunk-3"); maintain("chunk-2") == nil {
			t.Error("a server may stop just after another has died")
		}
	})
}

func TestPackingWaitsForAServerThatIsDown(t *testing.T) {
	inMemory(t, packing(0), func(t *testing.T, c *Cluster) {
		before := c.taken()
		c.briefly(t, func(u user) {
			u.writeFile("/stays", []byte{1})
			u.writeFile("/goes", content(1, 2<<20))
		})
		c.Kill("chunk-3")
		c.names("SERVER_DOWN")
		store := c.chunks[0].server.Store()
		old := store.Chunks()
		c.briefly(t, func(u user) { u.writeFile("/goes", nil) })
		c.takesAtMost(before, 1<<20)
		if time.Sleep(5 * time.Second); !slices.Equal(store.Chunks(), old) {
			t.Error("data with three copies is rewritten with two")
		}
		c.Restart("chunk-3")
		c.awaitServer("chunk-1", "to pack", func(*adminpb.Server) bool { return !store.Has(old[0]) })
	})
}

func TestWriterPassesTwoHungDisks(t *testing.T) {
	inMemory(t, Options{Masters: 1, Disks: 2}, func(t *testing.T, c *Cluster) {
		c.oneChunk(t, "ec=2+1", []byte{1})
		u := user{t, "A", c.Client()}
		f := u.file(dfs.RootIno, "g")
		u.syncs(f, []byte{1}, 0)
		thaw := make(chan struct{})
		defer close(thaw)
		for _, s := range c.chunks[:2] {
			open, _ := s.server.Store().Stat(slices.Max(s.server.Store().Chunks()))
			c.Disk(s.name).Fail(disk.Rule{Op: disk.OpSync, Path: fmt.Sprint(path.Base(open.Dir), "/chunks/*/*"), Do: func() { <-thaw }})
		}
		began := time.Now()
		u.syncs(f, []byte{2}, 1)
		c.briefly(t, func(u user) { u.writeFile("/h", []byte{3}) }) // it is the turn of the hung disks again
		if took := time.Since(began); took > 6*time.Second {
			t.Errorf("two writes took %v", took)
		}
	})
}

func TestDiskIsAwayUntilTheLeaderKnowsItsLosses(t *testing.T) {
	inMemory(t, Options{Masters: 1, Disks: 2}, func(t *testing.T, c *Cluster) {
		s := c.oneChunk(t, "copies=3", []byte{1})[0]
		c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			return errorOf(adminpb.NewAdminClient(conn).SetConfig(ctx, &adminpb.SetConfigRequest{Name: "repair-after", Value: "1m"}))
		}))
		store := s.server.Store()
		info, _ := store.Stat(store.Chunks()[0])
		c.Disk(s.name).Fail(disk.Rule{Op: disk.OpUsage, Path: path.Base(info.Dir), Err: syscall.EIO})
		time.Sleep(50 * time.Second)
		c.Kill("master-1")
		time.Sleep(20 * time.Second)
		r, err := s.server.Ping(t.Context(), &chunkpb.PingRequest{Cluster: uint64(store.Cluster())})
		if c.Restart("master-1"); gossip.Trouble(r.GetTrouble())&gossip.DiskAway == 0 {
			t.Errorf("the server answers %v, %v", r, err)
		}
	})
}
