package server

import (
	"cmp"
	"errors"
	"io/fs"
	"testing"

	"dfs/auth"
	"dfs/internal/disk"
	"dfs/rpc"
)

func TestKeyMovesOffTheDataDisks(t *testing.T) {
	mem := disk.NewMem()
	// run starts a server without masters, and returns how many certificates it has found.
	run := func(dir, keyDir string, enrolls bool) int {
		s, err := Start(t.Context(), Config{
			Name: "c", Listen: "127.0.0.1:0", GossipListen: "127.0.0.1:0", Masters: []string{"master:1"}, Dialer: rpc.NewMemNetwork().Dialer("c"), FS: mem, Dirs: []string{dir}, KeyDir: keyDir,
		})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		if enrolls {
			a, err := auth.NewAuthority(1)
			keys, failed := a.Issue(auth.Identity{ID: uint64(s.ID()), Role: auth.Chunk, Cluster: 1})
			if s.ring.Add(keys); cmp.Or(err, failed, s.keepKeys()) != nil {
				t.Fatal("the server gets no certificate", err, failed)
			}
		}
		return len(s.ring.All())
	}
	run("/data", "", true)
	for range 2 {
		if run("/data", "/keys", false) != 1 {
			t.Error("the server has lost its certificate")
		}
		for _, suffix := range []string{"", disk.SpareSuffix} {
			if _, err := mem.Stat("/data/" + certificateFile + suffix); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the data folder still has the key%s: %v", suffix, err)
			}
		}
	}
	if run("/new", "/keys", false) != 0 {
		t.Error("a server with new disks uses the certificate of the old one")
	}
}
