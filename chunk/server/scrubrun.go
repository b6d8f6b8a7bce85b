package server

import (
	"maps"
	"sync"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// unread is a fragment that the scrub has to read. A server may have millions, so it is small.
type unread struct {
	chunk         dfs.ChunkID
	fragment, end uint32
}

// scrubRun is the rest of one scrub. Each disk has a reader, which goes through its fragments in the order of their chunks.
type scrubRun struct {
	began  time.Time
	before uint64 // bytes that were read before began
	limit  *throttle

	mu    sync.Mutex
	at    scrubbed
	todo  map[string][]unread // by data folder
	left  map[string]uint64   // bytes of todo
	saved time.Time
}

func newScrubRun(at scrubbed, limit *throttle) *scrubRun {
	at.Disks = maps.Clone(at.Disks)
	if at.Disks == nil {
		at.Disks = map[string]dfs.ChunkID{}
	}
	now := time.Now()
	return &scrubRun{began: now, saved: now, before: at.Bytes, limit: limit, at: at, todo: map[string][]unread{}, left: map[string]uint64{}}
}

// add notes a fragment in a data folder, unless this scrub has read it before a restart.
func (r *scrubRun) add(dir string, f *metapb.Fragment) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if id := dfs.ChunkID(f.Chunk); id > r.at.Disks[dir] {
		r.todo[dir] = append(r.todo[dir], unread{id, f.Fragment, f.End})
		r.left[dir] += uint64(f.End)
	}
}

// dirs returns the data folders that have something to read.
func (r *scrubRun) dirs() (dirs []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for dir := range r.todo {
		dirs = append(dirs, dir)
	}
	return dirs
}

// next returns the fragment that a data folder has to read now, or nil.
func (r *scrubRun) next(dir string) *metapb.Fragment {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.todo[dir]) == 0 {
		return nil
	}
	u := r.todo[dir][0]
	return &metapb.Fragment{Chunk: uint64(u.chunk), Fragment: u.fragment, End: u.end}
}

// read notes that the fragment from next is done. It returns true if the caller should save the progress.
func (r *scrubRun) read(dir string) (save bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := r.todo[dir][0]
	r.todo[dir] = r.todo[dir][1:]
	r.left[dir] -= uint64(u.end)
	r.at.Disks[dir], r.at.Bytes = u.chunk, r.at.Bytes+uint64(u.end)
	if save = time.Since(r.saved) >= scrubSave; save {
		r.saved = time.Now()
	}
	return save
}

// progress returns the form for the file.
func (r *scrubRun) progress() scrubbed {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := r.at
	at.Disks = maps.Clone(at.Disks)
	var first dfs.ChunkID // that is still to be read
	for _, todo := range r.todo {
		if len(todo) > 0 && (first == 0 || todo[0].chunk < first) {
			first = todo[0].chunk
		}
	}
	if first > 0 {
		at.After = max(at.After, first-1)
	}
	return at
}

// rest returns the full rate of a data folder, and the bytes that still have to pass at that rate.
func (r *scrubRun) rest(dir string) (rate int64, bytes uint64) {
	_, rate, shared := r.limit.of(dir)
	r.mu.Lock()
	defer r.mu.Unlock()
	for other, n := range r.left {
		if shared || other == dir {
			bytes += n
		}
	}
	return rate, bytes
}

// report returns the progress for the leader. The scrub is late if it cannot end by due, even at its full rate.
func (r *scrubRun) report(due time.Time) *metapb.Scrub {
	r.mu.Lock()
	out := &metapb.Scrub{Done: r.at.Bytes, Total: r.at.Bytes}
	fullest := ""
	for dir, n := range r.left {
		if out.Total += n; n > r.left[fullest] {
			fullest = dir
		}
	}
	r.mu.Unlock()
	out.PerSecond = uint64(float64(out.Done-r.before) / max(time.Since(r.began).Seconds(), 1e-3))
	rate, bytes := r.rest(fullest)
	if late := float64(bytes)/float64(rate) - time.Until(due).Seconds(); late >= scrubSlack.Seconds() {
		out.LateSeconds = uint64(late)
	}
	return out
}
