package chunk

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"dfs"
)

// spreadMin is the free space below which a disk gets new chunks only if no other one has more: they might not fit.
const spreadMin = 4 * dfs.ChunkBytes

// stalledAfter is the time of one operation after which other disks are preferred. A writer gives up long before a disk counts as hung.
const stalledAfter = 2 * time.Second

// spread deals new chunks to the disks in turn, in proportion to their free space. So all disks work at once, and all
// are full at the same time. If the emptiest disk got all, the server would write at the speed of one disk.
type spread struct {
	mu     sync.Mutex
	credit map[*volume]int64 // grows by a disk's free MiB at each choice, and falls by those of all disks when it is chosen
}

// choose returns the data folder for a new chunk.
func (p *spread) choose(volumes []*volume) (*volume, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.credit == nil {
		p.credit = map[*volume]int64{}
	}
	var next, emptiest *volume
	var total int64
	stalled := func(v *volume) bool { _, _, d := v.fs.Longest(time.Now()); return d >= stalledAfter }
	if brisk := slices.DeleteFunc(slices.Clone(volumes), stalled); slices.ContainsFunc(brisk, func(v *volume) bool { return v.works() && v.spare() >= dfs.ChunkBytes }) {
		volumes = brisk
	}
	for _, v := range volumes {
		if !v.works() {
			continue
		}
		spare := v.spare()
		if emptiest == nil || spare > emptiest.spare() {
			emptiest = v
		}
		if spare < spreadMin {
			continue
		}
		p.credit[v] += spare >> 20
		total += spare >> 20
		if next == nil || p.credit[v] > p.credit[next] {
			next = v
		}
	}
	switch {
	case next != nil:
		p.credit[next] -= total
		return next, nil
	case emptiest != nil:
		return emptiest, nil
	}
	return nil, fmt.Errorf("no data folder can be written: %w", dfs.EIO)
}
