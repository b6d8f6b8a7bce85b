package cluster

import (
	"fmt"
	"path"
	"slices"
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/internal/disk"
	"dfs/proto/adminpb"
)

func TestNothingReliesOnAFailedDisk(t *testing.T) {
	inMemory(t, Options{Masters: 1, Disks: 2}, func(t *testing.T, c *Cluster) {
		data := content(1, 20_000)
		layout, err := dfs.ParseLayout("ec=2+1")
		c.ok(err)
		c.briefly(t, func(u user) {
			u.ok("policy", u.fs.SetPolicy(t.Context(), root, dfs.RootIno, layout))
			u.syncs(u.file(dfs.RootIno, "f"), data, 0)
		})
		c.whole()
		u, folder := user{t, "A", c.Client()}, path.Base(c.chunks[1].dir)+"-disk-2"
		mend := c.Disk("chunk-2").Fail(disk.Rule{Op: disk.OpUsage, Path: folder, Err: syscall.EIO})
		c.names("DISK_UNREADABLE", "chunk-2")
		maintenance := &adminpb.SetServerRequest{Name: "chunk-3", Change: adminpb.SetServerRequest_MAINTENANCE, ForNanos: int64(time.Minute)}
		u.mentions(fmt.Sprint(c.change(maintenance)), "a disk of chunk server chunk-2")
		c.Kill("chunk-3")
		c.names("CHUNKS_UNREADABLE", "chunk-2")
		time.Sleep(10 * time.Second)
		u.mentions(fmt.Sprint(c.setServer("chunk-3", adminpb.SetServerRequest_REMOVE)), "may have the only copy")
		mend()
		c.Eventually("the removal", func() error { return c.setServer("chunk-3", adminpb.SetServerRequest_REMOVE) })
		u.contents(u.find(dfs.RootIno, "f"), data)
	})
}

func TestReturningServerKeepsTheLastCopy(t *testing.T) {
	guarded(t, Options{Masters: 1, ChunkServers: 4, RepairAfter: 10 * time.Second}, func(t *testing.T, c *Cluster) {
		data := content(1, 20_000)
		c.briefly(t, func(u user) { u.writeFile("/f", data) })
		has := func(s *chunk) bool { // two flips only search
			return c.rot(s.fs, "/", data[:100])+c.rot(s.fs, "/", append([]byte{data[0] ^ 1}, data[1:100]...)) > 0
		}
		away := c.chunks[slices.IndexFunc(c.chunks, has)]
		c.Kill(away.name)
		time.Sleep(time.Minute)
		c.whole()
		var others []string
		for _, s := range c.chunks {
			if s != away {
				others = append(others, s.name)
			}
		}
		c.whileOff(others, func() {
			c.Restart(away.name)
			if time.Sleep(time.Minute); !has(away) {
				t.Error("it has deleted its copy")
			}
		})
	})
}

func TestReplacedServerIsKeptWhenTheOtherCopiesAreDamaged(t *testing.T) {
	guarded(t, Options{Masters: 1, ChunkServers: 4, RepairAfter: 5 * time.Second}, func(t *testing.T, c *Cluster) {
		data, u := content(1, 20_000), user{t, "A", c.Client()}
		c.briefly(t, func(u user) { u.writeFile("/f", data) })
		var away *chunk
		for _, s := range c.chunks {
			if away == nil && len(s.server.Store().Chunks()) > 0 {
				away = s
			} else {
				c.rot(s.fs, "/", data[:100])
			}
		}
		c.Kill(away.name)
		c.names("CHUNKS_UNREADABLE")
		found, _ := c.check(&adminpb.CheckRequest{Quick: true, Lost: true})
		u.mentions(fmt.Sprint(found), "whole copies: "+away.name)
		u.mentions(fmt.Sprint(c.setServer(away.name, adminpb.SetServerRequest_REMOVE)), "may have the only copy")
		c.Restart(away.name)
		c.whole()
		u.reads("/f", data)
	})
}
