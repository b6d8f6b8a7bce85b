package chunk

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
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
// A disk with more streams than another gives up its turn, and makes up for it later.
type spread struct {
	mu      sync.Mutex
	credit  map[*volume]int64 // grows by a disk's free MiB at each choice, and falls by those of all disks when it is chosen
	streams map[dfs.ChunkID]streaming
}

// streaming is where and when a chunk got its last full record.
type streaming struct {
	volume *volume
	at     time.Time
}

// Bounds of the choice by streams.
const (
	streamIdle = time.Second // without a record ends a stream
	spreadLead = 4           // chunks that a disk may get before its turn
)

// stream notes a full record. more says that the chunk has room for another.
func (p *spread) stream(c *fragment, more bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.streams == nil {
		p.streams = map[dfs.ChunkID]streaming{}
	}
	if p.streams[c.id] = (streaming{c.volume, time.Now()}); !more {
		delete(p.streams, c.id)
	}
}

// leastBusyLocked returns the disk with the fewest streams, of those that are not too far ahead. total is the credit of one turn.
//
// +checklocks:p.mu
func (p *spread) leastBusyLocked(volumes []*volume, next *volume, total int64) *volume {
	loads := map[*volume]int{}
	for _, s := range p.streams {
		loads[s.volume]++
	}
	due := p.credit[next]
	for _, v := range volumes {
		if due-p.credit[v] < spreadLead*total && cmp.Or(cmp.Compare(loads[v], loads[next]), cmp.Compare(p.credit[next], p.credit[v])) < 0 {
			next = v
		}
	}
	return next
}

// fit reports whether a disk is likely to take a whole chunk at once.
func (v *volume) fit() bool {
	_, _, busy := v.fs.Longest(time.Now())
	return v.works() && v.spare() >= dfs.ChunkBytes && busy < stalledAfter && !v.refusals.within(stalledAfter)
}

// ForWriter returns what a writer must hear of a failed append. ENOSPC would say that the whole server is full. While another
// disk has room, only the chunk is at its end. But if several refuse despite their free space, the writer must not try them all.
func (s *Store) ForWriter(err error) error {
	if !errors.Is(err, dfs.ENOSPC) || len(s.volumes) == 1 {
		return err
	}
	refusing := slices.DeleteFunc(slices.Clone(s.volumes), func(v *volume) bool { return !v.refusals.within(refusalsApart) })
	if len(refusing) > 1 || !slices.ContainsFunc(s.volumes, (*volume).fit) {
		return err
	}
	return fmt.Errorf("%v; a new chunk goes to another disk: %w", err, dfs.ESTALE)
}

// choose returns the data folder for a new chunk.
func (p *spread) choose(volumes []*volume) (*volume, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.credit == nil {
		p.credit = map[*volume]int64{}
	}
	var next, emptiest *volume
	var roomy []*volume
	var total int64
	maps.DeleteFunc(p.streams, func(_ dfs.ChunkID, s streaming) bool { return time.Since(s.at) >= streamIdle })
	if fit := slices.DeleteFunc(slices.Clone(volumes), func(v *volume) bool { return !v.fit() }); len(fit) > 0 {
		volumes = fit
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
		total, roomy = total+spare>>20, append(roomy, v)
		if next == nil || p.credit[v] > p.credit[next] {
			next = v
		}
	}
	switch {
	case next != nil:
		next = p.leastBusyLocked(roomy, next, total)
		p.credit[next] -= total
		return next, nil
	case emptiest != nil:
		return emptiest, nil
	}
	return nil, fmt.Errorf("no data folder can be written: %w", dfs.EIO)
}
