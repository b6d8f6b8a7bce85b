package cluster

import (
	"errors"
	"fmt"
	"path"
	"testing"
	"time"

	"dfs"
	"dfs/internal/disk"
	"dfs/internal/virtualtime"
)

// writeChunks writes files into a new folder with a policy, each into a chunk of its own.
func (c *Cluster) writeChunks(t *testing.T, folder, policy string, n int) map[string][]byte {
	u, files := user{t, "A", c.dialNow()}, map[string][]byte{}
	layout, err := dfs.ParseLayout(policy)
	c.ok(errors.Join(err, u.fs.SetPolicy(t.Context(), root, u.mkdir(dfs.RootIno, folder), layout), u.fs.Close()))
	for i := range n {
		fs, name := c.dialNow(), fmt.Sprint("/", folder, "/", i)
		files[name] = content(uint64(i), 100_000)
		c.ok(errors.Join(fs.WriteFile(t.Context(), root, name, files[name], 0o644), fs.Close()))
	}
	return files
}

// fragmentFiles returns the names of a server's fragment files.
func (c *Cluster) fragmentFiles(s *chunk) (names []string) {
	store := s.server.Store()
	for _, id := range store.Chunks() {
		info, _ := store.Stat(id)
		name, err := store.Path(id, info.Fragment)
		c.ok(err)
		names = append(names, name)
	}
	return names
}

// Restored metadata may give the servers of a group other positions than they had last.
func TestFragmentsAtOtherPositionsAreSortedOut(t *testing.T) {
	for name, x := range map[string]struct {
		policy string
		from   []int // for each server, the one whose fragment it gets; -1: none
	}{
		"swapped":      {"ec=2+1", []int{1, 0, 2}},
		"no spare one": {"ec=2+1", []int{1, 0, -1}},
		"twins":        {"ec=2+1", []int{1, 0, 0}},
		"all":          {"ec=4+2", []int{1, 2, 3, 4, 5, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				c := Start(t, Options{Masters: 1, ChunkServers: len(x.from), Mem: true})
				files := c.writeChunks(t, "ec", x.policy, 1)
				c.whole()
				var names []string
				var data [][]byte
				for _, s := range c.chunks {
					name := c.fragmentFiles(s)[0]
					c.Kill(s.name)
					b, err := disk.ReadFile(s.fs, name, 1<<24)
					c.ok(errors.Join(err, s.fs.Remove(name)))
					names, data = append(names, name), append(data, b)
				}
				for i, s := range c.chunks {
					if j := x.from[i]; j >= 0 {
						c.ok(disk.WriteFile(s.fs, path.Join(path.Dir(names[i]), path.Base(names[j])), data[j]))
					} else {
						time.Sleep(10 * time.Second) // the others must keep what they have
					}
					c.Restart(s.name)
				}
				for i, s := range c.chunks {
					c.Eventually(names[i], func() error { return errorOf(s.fs.Stat(names[i])) })
				}
				c.whole()
				c.readAll(files)
			})
		})
	}
}
