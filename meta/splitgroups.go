package meta

import (
	"maps"
	"slices"

	"dfs"
	"dfs/meta/row"
)

// A split doubles the placement groups of all layouts. Of n groups, group b gives half of its chunks to the new group
// b+n. Both have the same home, so each fragment is where it belongs, by the old map and by the new one.
//
// The leader decides about homes by the numbers in the rows of row.KindGroup, so these must be right at each moment. A split
// first counts the chunks of the new groups, in steps. Meanwhile the old groups still count all their chunks.

// SplitStepMax is how many chunks one step of a split counts at most.
const SplitStepMax = 1024

// SplitGroups is a step of a split. The step that counts the last chunk changes the map. The command fails with EAGAIN
// unless each layout has Buckets groups.
type SplitGroups struct {
	Buckets uint32
	Chunks  uint32 // to count
}

func (o *SplitGroups) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	cl, err := tx.v.ClusterRow()
	switch {
	case err != nil:
		return Reply{}, err
	case cl.Buckets != o.Buckets:
		return Reply{}, dfs.EAGAIN
	case 2*cl.Buckets > row.BucketsMax || o.Chunks == 0 || o.Chunks > SplitStepMax:
		return Reply{}, dfs.EINVAL
	}
	if more, err := o.count(tx); more || err != nil {
		return Reply{}, err
	}
	if err := o.divideCounts(tx); err != nil {
		return Reply{}, err
	}
	if err := o.copyHomes(tx); err != nil {
		return Reply{}, err
	}
	cl.Buckets *= 2
	cl.Epoch++
	return Reply{Epoch: cl.Epoch}, tx.t.Set(row.Key0(row.KindCluster), cl.Encode(nil))
}

// count counts the next chunks for the new groups, and reports whether there may be more.
func (o *SplitGroups) count(tx *tx) (more bool, err error) {
	last := tx.memo.split
	found, left := map[dfs.PG]int64{}, o.Chunks
	err = tx.v.page(row.KindChunk, uint64(last), int(o.Chunks), func(n uint64, _ []byte) error {
		last = dfs.ChunkID(n)
		left--
		if half, is := NewHalf(last, o.Buckets); is {
			found[half]++
		}
		return nil
	})
	if err != nil {
		return false, err
	}
	for _, pg := range slices.Sorted(maps.Keys(found)) {
		if err := tx.addToGroup(pg, found[pg]); err != nil {
			return false, err
		}
	}
	if tx.memo.split = last; left > 0 {
		tx.memo.split = 0
		return false, tx.t.Delete(row.Key0(row.KindSplit))
	}
	return true, tx.t.Set(row.Key0(row.KindSplit), row.EncodeNumber(nil, uint64(last)))
}

// divideCounts takes the chunks of the new groups away from the old ones.
func (o *SplitGroups) divideCounts(tx *tx) error {
	return tx.eachGroupRow(row.KindGroup, func(pg dfs.PG, stored []byte) error {
		n, err := row.DecodeNumber("group", stored)
		if err != nil || uint32(pg.Bucket()) < o.Buckets {
			return err
		}
		return tx.addToGroup(pg-dfs.PG(o.Buckets), -int64(n))
	})
}

// copyHomes gives each new group the home of its old one. The epochs of the positions stay, because they say which
// fragments are present.
func (o *SplitGroups) copyHomes(tx *tx) error {
	return tx.eachGroupRow(row.KindHome, func(pg dfs.PG, stored []byte) error {
		return tx.t.Set(row.Key1(row.KindHome, uint64(pg)+uint64(o.Buckets)), stored)
	})
}

// eachGroupRow reads all rows of a kind before it calls fn for each, so fn may write such rows.
func (tx *tx) eachGroupRow(kind byte, fn func(dfs.PG, []byte) error) error {
	var groups []dfs.PG
	var rows [][]byte
	err := tx.v.Rows.Scan(row.Key0(kind), row.Key0(kind+1), func(k, b []byte) (bool, error) {
		groups, rows = append(groups, dfs.PG(row.Number(k, 0))), append(rows, slices.Clone(b))
		return true, nil
	})
	for i := 0; err == nil && i < len(groups); i++ {
		err = fn(groups[i], rows[i])
	}
	return err
}

// NewHalf returns the group of a chunk after the next split, and whether that is a new group.
func NewHalf(id dfs.ChunkID, buckets uint32) (dfs.PG, bool) {
	pg := id.PG(2 * buckets)
	return pg, uint32(pg.Bucket()) >= buckets
}

// SplitCounted returns the chunk up to which the new groups count their chunks; 0 if no split is under way.
func (v View) SplitCounted() (dfs.ChunkID, error) {
	b, err := v.Rows.Get(row.Key0(row.KindSplit))
	if err != nil || b == nil {
		return 0, err
	}
	n, err := row.DecodeNumber("split", b)
	return dfs.ChunkID(n), err
}
