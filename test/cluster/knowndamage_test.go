package cluster

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"testing"
	"time"

	"dfs"
	"dfs/internal/disk"
	"dfs/proto/adminpb"
)

func (c *Cluster) serversWithChunks() []*chunk {
	return slices.DeleteFunc(slices.Clone(c.chunks), func(s *chunk) bool { return len(s.server.Store().Chunks()) == 0 })
}

func TestDamageThatAPlainCheckHasFoundKeepsTheOtherServer(t *testing.T) {
	inMemory(t, Options{Masters: 1, Disks: 2}, func(t *testing.T, c *Cluster) {
		data := content(1, 20_000)
		c.briefly(t, func(u user) {
			two, err := dfs.ParseLayout("copies=2")
			c.ok(errors.Join(err, u.fs.SetPolicy(t.Context(), root, dfs.RootIno, two)))
			u.writeFile("/f", data)
		})
		time.Sleep(5 * time.Second)
		holders := c.serversWithChunks()
		bad, good := holders[0], holders[1]
		c.rot(bad.fs, path.Join(bad.dir, "chunks"), data[10_000:][:64])
		for _, quick := range []bool{false, true} {
			if found, _ := c.check(&adminpb.CheckRequest{Quick: quick}); len(found) != 1 || found[0].Kind != "damaged" {
				t.Errorf("quick: %v: the check finds %v", quick, found)
			}
			time.Sleep(5 * time.Second)
		}
		c.whileOff([]string{bad.name}, func() { // one copy of the server's list is enough
			for _, name := range []string{"/damaged", "/damaged.spare", "-disk-2/damaged"} {
				c.ok(disk.WriteFile(bad.fs, bad.dir+name, nil))
			}
			c.lose(good.name) // first, or the start may repair the fragment
		})
		time.Sleep(3 * time.Second)
		if c.change(&adminpb.SetServerRequest{Name: good.name, Change: adminpb.SetServerRequest_REMOVE}) == nil {
			t.Fatal("the server with the only whole copy was removed")
		}
		if got := c.lostFiles(); !slices.Equal(got, []string{"/f"}) {
			t.Errorf("the check lists %v", got)
		}
		c.Restart(good.name)
		c.whole()
	})
}

func TestOlderMetadataLearnsOfKnownDamage(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		data := content(1, 20_000)
		c.briefly(t, func(u user) { u.writeFile("/f", data) })
		time.Sleep(5 * time.Second)
		m, disks := c.masters[0], c.copyMasters()
		for _, s := range c.chunks {
			c.rot(s.fs, path.Join(s.dir, "chunks"), data[10_000:][:64])
		}
		c.check(&adminpb.CheckRequest{Repair: true, WaitNanos: int64(time.Second)})
		c.Kill(m.name)
		c.swapMasters(disks)
		c.recoverOn(m)
		c.awaitStatus("CHUNKS_UNREADABLE")
		if got := c.lostFiles(); !slices.Equal(got, []string{"/f"}) {
			t.Errorf("the check lists %v", got)
		}
		c.briefly(t, func(u user) { u.unlink(dfs.RootIno, "f") })
	})
}

func TestTwoDamagedFilesOfAChunkOnOneServerCostNoFile(t *testing.T) {
	inMemory(t, Options{Masters: 1, Disks: 2}, func(t *testing.T, c *Cluster) {
		files := map[string][]byte{"/f0": content(1, 20_000), "/f1": content(2, 20_000)}
		c.briefly(t, func(u user) {
			one, err := dfs.ParseLayout("copies=1")
			c.ok(errors.Join(err, u.fs.SetPolicy(t.Context(), root, dfs.RootIno, one)))
			u.writeFile("/f0", files["/f0"])
			u.writeFile("/f1", files["/f1"])
		})
		time.Sleep(5 * time.Second)
		s := c.serversWithChunks()[0]
		name, err := s.server.Store().Path(s.server.Store().Chunks()[0], 0)
		c.ok(err)
		c.whileOff([]string{s.name}, func() {
			b, err := disk.ReadFile(s.fs, name, dfs.ChunkBytes)
			c.ok(err)
			for i, dir := range []string{s.dir, s.dir + "-disk-2"} {
				shard := path.Join(dir, "chunks", path.Base(path.Dir(name)))
				c.ok(disk.WriteFile(s.fs, path.Join(shard, path.Base(name)), b))
				if c.rot(s.fs, shard, files[fmt.Sprint("/f", i)][10_000:][:64]) != 1 {
					t.Fatal("the files share no chunk")
				}
			}
		})
		time.Sleep(5 * time.Second)
		if got := c.lostFiles(); len(got) > 0 {
			t.Fatalf("the check lists %v", got)
		}
		c.readAll(files)
		c.check(&adminpb.CheckRequest{Repair: true, WaitNanos: int64(time.Second)})
		c.whole()
		c.readAll(files)
	})
}
