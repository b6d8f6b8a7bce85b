package client_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"dfs"
	"dfs/chunk"
	"dfs/internal/disk"
	"dfs/rpc"
)

// handOut makes the servers hand out their fragment files as they are now. If bad reports true, one
// byte in each page of a payload is changed. stop ends that.
func (c *cluster) handOut(bad func(*chunkServer) bool) (stop func()) {
	c.t.Helper()
	var files []*rpc.FileServer
	stop = func() {
		for _, f := range files {
			_ = f.Close() // a second time is an error
		}
	}
	c.t.Cleanup(stop)
	for _, s := range c.chunks {
		dir := c.t.TempDir()
		s.copyOut(dir) // before a request: the client does not wait long for a server
		var f *rpc.FileServer
		eventually(c.t, 20*time.Second, func() (ok bool) { // another run of this test may use the name
			var err error
			f, err = rpc.ServeFiles(rpc.FragmentFiles(c.Pool.Cluster(), c.ChunkServer(s.name).ID()), func(key []byte) (*os.File, error) {
				id, fragment, err := rpc.ParseFragmentKey(key)
				if err != nil {
					return nil, err
				}
				return os.Open(copyName(dir, id, fragment, bad(s)))
			})
			return err == nil
		})
		files = append(files, f)
	}
	return stop
}

func copyName(dir string, id dfs.ChunkID, fragment uint32, bad bool) string {
	return filepath.Join(dir, fmt.Sprintf("%v-%d-%v", id, fragment, bad))
}

// copyOut copies all fragment files from the disk in memory, each as it is and as a bad one.
func (s *chunkServer) copyOut(dir string) {
	t, store := s.c.t, s.c.ChunkServer(s.name).Store()
	t.Helper()
	store.List(func(info chunk.Info) bool {
		in := must[disk.File](t)(s.disk.OpenFile(must[string](t)(store.Path(info.Chunk, info.Fragment)), os.O_RDONLY))
		defer in.Close()
		b := must[[]byte](t)(io.ReadAll(io.NewSectionReader(in, 0, dfs.ChunkBytes)))
		for _, bad := range []bool{false, true} {
			for at := dfs.FirstRecord + 2*dfs.PageBytes + 100; bad && at < len(b); at += dfs.PageBytes {
				b[at] ^= 0x10
			}
			if err := os.WriteFile(copyName(dir, info.Chunk, info.Fragment, bad), b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return true
	})
}

func (c *cluster) serverReads() (n int64) {
	for _, s := range c.chunks {
		n += s.reads.Load()
	}
	return n
}

func TestReadsFilesOfServersOnThisMachine(t *testing.T) {
	c := newCluster(t, clusterOptions{realTime: true})
	data := random(10<<20+123, 1)
	f := create(t, c.dial(), "x")
	writeAt(t, f, data, 0)
	if err := f.Fsync(bg, false); err != nil {
		t.Fatal(err)
	}
	f.Release()
	read := func() (direct, asked int64) {
		before, fs := c.serverReads(), c.dial()
		check(t, must[[]byte](t)(fs.ReadFile(bg, root, "/x")), data)
		return int64(fs.Stats().Direct), c.serverReads() - before
	}
	if direct, asked := read(); direct != 0 || asked == 0 {
		t.Errorf("no server hands out files: %d reads of files, %d through servers", direct, asked)
	}
	var bad atomic.Pointer[chunkServer] // a request that the client has given up may still read it
	stop := c.handOut(func(s *chunkServer) bool { return s == bad.Load() })
	if direct, asked := read(); direct == 0 || asked != 0 {
		t.Errorf("all hand out their files: %d reads of files, %d through servers", direct, asked)
	}
	// The client leaves a damaged file to the server: it reads that record from there, or from
	// another server.
	for _, s := range c.chunks {
		bad.Store(s)
		if direct, _ := read(); direct == 0 {
			t.Error("one file is bad: none is read")
		}
	}
	stop()
	if direct, asked := read(); direct != 0 || asked == 0 {
		t.Errorf("no server hands out files any more: %d reads of files, %d through servers", direct, asked)
	}
}

func TestHandedOutFilesOfStrangersAreRefused(t *testing.T) {
	s, err := rpc.ServeFiles("dfs/test/refused", func([]byte) (*os.File, error) { return nil, errors.New("not here") })
	if err != nil {
		t.Fatal(err)
	}
	if _, err := rpc.ServeFiles("dfs/test/refused", nil); err == nil {
		t.Error("two hand out files under one name")
	}
	if f, err := rpc.OpenFile(t.Context(), "dfs/test/refused", []byte("key")); err == nil || err.Error() != "refused: not here" {
		t.Errorf("%v, %v", f, err)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	begin := time.Now()
	if _, err := rpc.OpenFile(t.Context(), "dfs/test/refused", nil); err == nil || time.Since(begin) > time.Second {
		t.Errorf("%v after %v", err, time.Since(begin))
	}
}
