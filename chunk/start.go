package chunk

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"dfs"
)

// start lists the names of all fragment files, on all disks at once. Then it recovers the newest files: a crash has
// most likely torn these, and their writers may come back. All others wait for their first use.
func (s *Store) start() error {
	var mu sync.Mutex
	var failed error
	s.onAllDisks(func(*volume) int { return shards }, func(v *volume, i int) bool {
		err := s.listShard(v, fmt.Sprintf("%02x", i))
		if err != nil && !s.goOn(v, err) {
			mu.Lock()
			failed = errors.Join(failed, err)
			mu.Unlock()
		}
		return err == nil
	})
	if failed != nil {
		return failed
	}
	newest := s.newest(s.files.max / 2)
	s.onAllDisks(func(v *volume) int { return len(newest[v.index]) }, func(v *volume, i int) bool {
		s.done(s.use(newest[v.index][i]))
		return true
	})
	return nil
}

// onAllDisks calls step count times for each data folder, with startWorkers goroutines for each. If a step returns
// false, no more steps of its folder begin.
func (s *Store) onAllDisks(count func(*volume) int, step func(v *volume, i int) bool) {
	var wg sync.WaitGroup
	for _, v := range s.volumes {
		var next atomic.Int64
		n := int64(count(v))
		for range startWorkers {
			wg.Go(func() {
				for i := next.Add(1) - 1; i < n; i = next.Add(1) - 1 {
					if !step(v, int(i)) {
						next.Store(n)
					}
				}
			})
		}
	}
	wg.Wait()
}

// listShard puts the files of a shard folder on the shelf. First it syncs the names: after a process was killed they
// may be in the kernel's memory only, and appends to these chunks do not sync them again.
func (s *Store) listShard(v *volume, shard string) error {
	dir := path.Join(v.dir, chunksName, shard)
	list, err := v.fs.ReadDir(dir)
	if err == nil && len(list) > 0 && !v.frozen.Load() {
		err = v.fs.SyncDir(dir)
	}
	if err != nil {
		return err
	}
	for _, e := range list {
		id, position, ok := parseName(e.Name)
		switch {
		case ok && shardName(id) == shard:
			s.listed(v, id, position)
		case strings.HasSuffix(e.Name, partSuffix): // a crash cut off its restoration
			if err := v.fs.Remove(path.Join(dir, e.Name)); err != nil && !v.frozen.Load() {
				return err
			}
		default:
			s.logger.Warn("unknown file in a data folder; ignored", "file", path.Join(dir, e.Name))
		}
	}
	return nil
}

// listed notes the name of a fragment file. If a chunk has several, its first use finds the best one.
func (s *Store) listed(v *volume, id dfs.ChunkID, position uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, twice := s.shelf[id]; twice {
		s.surplus[id] = append(s.surplus[id], &fragment{id: id, fragment: position, volume: v})
		return
	}
	s.highest = max(s.highest, id.Seq())
	s.shelf[id] = shelved{volume: v.index, fragment: uint8(position)}
}

// goOn reports whether the store can open without the rest of a data folder whose disk fails. It can if
// it has another folder.
func (s *Store) goOn(v *volume, err error) bool {
	s.mu.Lock() // of disks that fail at the same time, the last one must see the others
	defer s.mu.Unlock()
	others := slices.ContainsFunc(s.volumes, func(o *volume) bool { return o != v && !o.broken.Load() })
	mangled := errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ENOENT) // the identity says that the folder is ours
	if !unreadable(err) && !mangled || !others {
		return false
	}
	if !v.broken.Swap(true) {
		s.logger.Error("data folder cannot be read: going on without it", "dir", v.dir, "err", err)
	}
	return true
}

// newest returns the chunks with the highest sequence numbers, by data folder. Together they have at most so many files.
func (s *Store) newest(files int) [][]dfs.ChunkID {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var top []dfs.ChunkID
	floor := uint64(0)
	trim := func() {
		slices.SortFunc(top, func(a, b dfs.ChunkID) int { return cmp.Or(cmp.Compare(b.Seq(), a.Seq()), cmp.Compare(b, a)) })
		if len(top) > files {
			top, floor = top[:files], top[files].Seq()
		}
	}
	for id := range s.shelf {
		if id.Seq() < floor {
			continue
		}
		if top = append(top, id); len(top) > 2*files {
			trim()
		}
	}
	trim()
	out := make([][]dfs.ChunkID, len(s.volumes))
	for _, id := range top {
		if files -= 1 + len(s.surplus[id]); files >= 0 {
			v := s.shelf[id].volume
			out[v] = append(out[v], id)
		}
	}
	return out
}
