package server

import (
	"maps"
	"slices"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
)

// dropChunks drops the records of chunks that nothing refers to. The replies to their next reports then have the
// chunk servers delete them.
func (l *leadership) dropChunks() {
	since := map[dfs.ChunkID]time.Time{} // when each was first found dead
	for wait.For(l.ctx, min(dropEvery, l.dropWait())) {
		l.log("cannot drop chunks", l.dropDead(since))
	}
}

// dropWait returns how long dead bytes stay for readers that are on their way. A reader that comes too late begins again.
func (l *leadership) dropWait() time.Duration {
	if l.room.hurries() {
		return min(l.s.cfg.DropWait, time.Second)
	}
	return l.s.cfg.DropWait
}

func (l *leadership) dropDead(since map[dfs.ChunkID]time.Time) error {
	seen := map[dfs.ChunkID]bool{}
	var ripe []dfs.ChunkID
	for after := dfs.ChunkID(0); ; {
		var page []dfs.ChunkID
		err := l.s.node.Read(l.ctx, func(v meta.View) (err error) {
			page, err = v.Droppable(after, dropPage)
			return err
		})
		if err != nil {
			return err
		}
		if len(page) == 0 || len(seen) >= dropSeen {
			break
		}
		after = page[len(page)-1]
		for _, id := range page {
			seen[id] = true
			if t, ok := since[id]; !ok {
				since[id] = time.Now()
			} else if time.Since(t) >= l.dropWait() {
				ripe = append(ripe, id)
			}
		}
	}
	maps.DeleteFunc(since, func(id dfs.ChunkID, _ time.Time) bool { return !seen[id] })
	for batch := range slices.Chunk(ripe, dropPage) {
		if err := l.drop(batch); err != nil {
			return err
		}
	}
	return nil
}

// drop drops the records of dead chunks. It waits while placement groups get other servers: see advanceMoves.
func (l *leadership) drop(chunks []dfs.ChunkID) error {
	l.mapMu.Lock()
	defer l.mapMu.Unlock()
	_, err := l.s.propose(l.ctx, &meta.DropChunks{Chunks: chunks})
	return err
}

// Times and bounds of dropping chunks.
const (
	dropWait  = 30 * time.Second // a reader may still be on its way to a dead chunk
	dropEvery = 5 * time.Second
	dropPage  = 1024
	dropSeen  = 64 << 10 // dead chunks that wait for this at a time
)
