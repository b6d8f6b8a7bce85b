package cluster

import (
	"bytes"
	"fmt"
	"path"
	"slices"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/disk"
	"dfs/proto/adminpb"
)

// rot flips a bit wherever a file below a folder has some bytes, and returns how often.
func (c *Cluster) rot(fs disk.FS, dir string, some []byte) (flips int) {
	list, err := fs.ReadDir(dir)
	c.ok(err)
	for _, e := range list {
		name := path.Join(dir, e.Name)
		if e.Dir {
			flips += c.rot(fs, name, some)
			continue
		}
		b, err := disk.ReadFile(fs, name, dfs.ChunkBytes)
		c.ok(err)
		if at := bytes.Index(b, some); at >= 0 {
			c.ok(fs.(*disk.Mem).Flip(name, int64(at), 1))
			flips++
		}
	}
	return flips
}

func TestPageThatIsBadInAllCopiesCostsOneFile(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		files := map[string][]byte{}
		c.briefly(t, func(u user) {
			for i := range 6 {
				name := fmt.Sprint("/f", i)
				files[name] = content(uint64(i), 20_000)
				u.writeFile(name, files[name])
			}
		})
		for i, s := range c.chunks {
			for _, name := range []string{"/f1", fmt.Sprint("/f", 3+i)} {
				if c.rot(s.fs, path.Join(s.dir, "chunks"), files[name][10_000:10_064]) != 1 {
					t.Fatalf("%s has no single copy of %s", s.name, name)
				}
			}
		}
		if found, _ := c.check(&adminpb.CheckRequest{Lost: true}); len(found) != 1 || found[0].Kind != "lost" || !slices.Equal(found[0].Files, []string{"/f1"}) {
			t.Errorf("the check finds %v", found)
		}
		c.check(&adminpb.CheckRequest{Repair: true, WaitNanos: int64(time.Second)})
		c.awaitStatus("CHUNKS_UNREADABLE")
		c.briefly(t, func(u user) { u.unlink(dfs.RootIno, "f1") })
		delete(files, "/f1")
		c.whole()
		c.readAll(files)
	})
}

func TestStatusKnowsOfALossThatTheCheckHasFound(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.briefly(t, func(u user) { u.writeFile("/f", content(1, 5000)) })
		time.Sleep(5 * time.Second)
		for _, s := range c.chunks {
			c.ok(s.server.Store().Delete(dfs.ChunkID(c.where("/f")[0].Chunk)))
		}
		if got := c.lostFiles(); !slices.Equal(got, []string{"/f"}) {
			t.Errorf("the check lists %v", got)
		}
		c.awaitStatus("CHUNKS_UNREADABLE")
		c.briefly(t, func(u user) { u.unlink(dfs.RootIno, "f") })
	})
}

func TestRotInOneCopyLosesNoLastFsync(t *testing.T) {
	for name, x := range map[string]struct {
		record int
		alone  bool // the rotten copy answers first
	}{"in the middle": {17, false}, "at the end": {19, false}, "before the others are back": {17, true}} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
				a, data, s := user{t, "A", c.Client()}, content(1, 20_000), c.chunks[0]
				f := a.file(dfs.RootIno, "wal")
				for off := 0; off < len(data); off += 1000 {
					a.syncs(f, data[off:off+1000], int64(off))
				}
				client.Abandon(a.fs)
				c.Kill(s.name)
				c.whileOff([]string{"chunk-2", "chunk-3"}, func() {
					is(a, "flips", c.rot(s.fs, path.Join(s.dir, "chunks"), data[x.record*1000:][:64]), 1)
					if c.Restart(s.name); x.alone {
						time.Sleep(40 * time.Second)
					}
				})
				c.briefly(t, func(u user) { u.reads("/wal", data) })
			})
		})
	}
}
