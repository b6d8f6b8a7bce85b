package rewrite

import (
	"context"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
)

// Clones, restores and copy_file_range share bytes. A rewrite of one file would give it a copy of its own, so shared bytes
// move for all their users together. No row leads from bytes to their users: the leader reads all extents to find them.

// Bounds of that search.
const (
	usersMax  = 512 << 10 // extents that it keeps: 100 MiB of memory
	usersStep = 1 << 14   // rows before a pause of the same length
)

// record names a record of a chunk.
type record struct {
	chunk dfs.ChunkID
	at    uint32
}

func recordOf(e dfs.Extent) record { return record{e.Chunk, e.Record} }

// sharedChunks remembers which chunks of one view may have bytes with several users.
type sharedChunks map[dfs.ChunkID]bool

func (known sharedChunks) has(v meta.View, id dfs.ChunkID) (bool, error) {
	if shared, is := known[id]; is {
		return shared, nil
	}
	c, _, err := v.Chunk(id)
	known[id] = c.Shared
	return c.Shared, err
}

// usersOf finds the present and old rows with bytes in some records. Each record has a rank below ranks. If there are too
// many rows, the result has only those of the ranks below done, which is 1 at least. A series may bring other records along.
func usersOf(ctx context.Context, v meta.View, ranks int, rankOf func(record) (int, bool)) (rows []meta.ExtentRow, done int, err error) {
	found, weights := make([][]meta.ExtentRow, ranks), make([]int, ranks)
	read, kept, began := 0, 0, time.Now()
	err = v.EachExtentRow(func(r meta.ExtentRow) error {
		if read++; read%usersStep == 0 {
			wait.For(ctx, time.Since(began))
			began = time.Now()
		}
		first, weight := len(found), 0
		for e := range meta.Records(r.Extent) {
			if rank, wanted := rankOf(recordOf(e)); wanted {
				first = min(first, rank)
			}
			weight++
		}
		if first < len(found) {
			found[first], weights[first], kept = append(found[first], r), weights[first]+weight, kept+weight
		}
		for last := len(found) - 1; kept > usersMax && last > 0; last-- {
			found[last] = nil
			found, kept = found[:last], kept-weights[last]
		}
		return ctx.Err()
	})
	for _, list := range found {
		rows = append(rows, list...)
	}
	return rows, len(found), err
}
