package cluster

import (
	"path/filepath"
	"testing"
	"time"

	"dfs/internal/disk"
	"dfs/proto/adminpb"
)

func TestBackupsOutliveTheirHolders(t *testing.T) {
	inMemory(t, Options{Masters: 1, BackupEvery: time.Hour}, func(t *testing.T, c *Cluster) {
		c.newestCopy(c.chunks[0])
		for _, s := range c.chunks[:3] {
			c.AddChunkServer()
			c.Eventually("a drain", func() error { return c.setServer(s.name, adminpb.SetServerRequest_DRAIN) })
			c.Eventually("a removal", func() error { return c.setServer(s.name, adminpb.SetServerRequest_REMOVE) })
			c.Kill(s.name)
		}
		time.Sleep(3 * time.Second)
		for _, s := range c.chunks[3:] {
			if r, err := s.server.Backups(t.Context(), nil); len(r.GetBackups()) == 0 {
				t.Errorf("%s has no backup: %v", s.name, err)
			}
		}
	})
}

func TestBackupsOutliveTheirDisks(t *testing.T) {
	inMemory(t, Options{Masters: 1, BackupEvery: time.Hour}, func(t *testing.T, c *Cluster) {
		c.newestCopy(c.chunks[0])
		for i, s := range c.chunks[:2] {
			time.Sleep(time.Second)
			off := []string{s.name, "master-1"}[:1+i] // a new leader has never seen the server with its copy
			c.whileOff(off, func() { c.ok(disk.RemoveAll(s.fs, filepath.Join(s.dir, "backups"))) })
			time.Sleep(80 * time.Second)
			if r, err := s.server.Backups(t.Context(), nil); len(r.GetBackups()) == 0 {
				t.Errorf("%s has no backup: %v", s.name, err)
			}
		}
	})
}
