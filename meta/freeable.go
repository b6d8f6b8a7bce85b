package meta

import (
	"cmp"
	"slices"

	"dfs"
)

// Freeable returns, by chunk, the most bytes that the end of all scheduled snapshots and of the trash would free. It reads
// all old extents, and those of the trash.
func (v View) Freeable() (map[dfs.ChunkID]uint64, error) {
	list, err := v.Snapshots()
	if err != nil {
		return nil, err
	}
	named := slices.DeleteFunc(list, func(s Snapshot) bool { return s.Scheduled() })
	sums := map[dfs.ChunkID]uint64{}
	add := func(k, row []byte) (bool, error) {
		e, err := decodeExtent(number(k, 1), row)
		sums[e.Chunk] += max(uint64(e.Len), dfs.PageBytes) // a record takes a page at least
		return true, err
	}
	err = eachOld(v.r, key0(kindExtent), key0(kindExtent+1), func(k []byte, born, last uint64, row []byte) (bool, error) {
		i, _ := slices.BinarySearchFunc(named, born+1, func(s Snapshot, n uint64) int { return cmp.Compare(s.Number, n) })
		if i < len(named) && named[i].Number <= last {
			return true, nil
		}
		return add(k, row)
	})
	if err != nil {
		return nil, err
	}
	return sums, v.r.Scan(key0(kindTrashDue), key0(kindTrashDue+1), func(k, _ []byte) (bool, error) {
		in, err := v.inode(dfs.Ino(number(k, 1)))
		if err == nil && in != nil && in.Alloc > 0 {
			err = v.r.Scan(key1(kindExtent, in.bodyOf()), after(kindExtent, in.bodyOf()), add)
		}
		return true, err
	})
}
