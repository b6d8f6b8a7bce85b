package client

import (
	"slices"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// evictLoop evicts leases when there are too many, and those of inodes
// without a name.
func (fs *FS) evictLoop() {
	for trimmed, next := time.Now(), evictEvery; fs.leases.Evicting.Wait(fs.ctx, next); {
		if next = evictEvery; fs.link.Rest.Asleep.Load() {
			next = restBeat // it has no leases
		}
		if shareMetadata(fs); fs.life.Journaled.Load() && time.Since(trimmed) > trimEvery {
			fs.life.Journal.Load().Trim()
			trimmed = time.Now()
		}
		old := fs.leases.LeastUsed()
		back := fs.evict(slices.Clone(old))
		fs.kernel.EvictNames(old)
		fs.returnLeases(slices.Concat(back, fs.leases.TakeEvicted(), trimPageLeases(fs))...)
	}
}

// evict evicts leases, except those on inodes in use. The caller returns the result to the leader.
func (fs *FS) evict(inos []dfs.Ino) (back []*metapb.Returned) {
	if len(inos) == 0 {
		return nil
	}
	fs.files.mu.RLock() // until the leases are gone: no file may be opened meanwhile whose pages the kernel has under them
	inos = slices.DeleteFunc(inos, func(ino dfs.Ino) bool { return fs.files.inodes[ino] != nil })
	back, folders := fs.leases.Evict(inos)
	fs.files.mu.RUnlock()
	for _, ino := range inos { // a program may have opened it just now
		if in := fs.find(ino); in != nil {
			in.invalidate()
			in.release()
		}
	}
	if len(inos) > 0 {
		fs.kernel.Invalidate(folders, inos...)
	}
	return back
}

const (
	evictEvery = time.Second
	trimEvery  = 3 * time.Second // of the journal
)
