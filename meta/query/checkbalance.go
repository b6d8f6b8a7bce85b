package query

import (
	"maps"
	"math/bits"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// The names of an inode can be in any folder. If each part of a check read all names, the work would grow with the square
// of the files. So the check first adds a hash for each name and each byte of an extent, and takes off those that the
// inodes claim. Only parts with inodes whose sum is not 0 read all names.

// balanceInodes is how many inode numbers share a sum.
const balanceInodes = 1 << 20

// balance has these sums.
type balance map[uint64]uint64

// add counts a name of an inode so many times. mode 0 stands for a byte of a body.
func (b balance) add(ino dfs.Ino, mode uint32, folder dfs.Ino, times uint64) {
	if mode != dfs.TypeDir {
		folder = 0 // only a folder knows its parent
	}
	h := uint64(0)
	for _, n := range [...]uint64{uint64(ino), uint64(mode), uint64(folder), 0} {
		hi, lo := bits.Mul64(h^n^0x243f6a8885a308d3, 0x9e3779b97f4a7c15)
		h = hi ^ lo
	}
	b[uint64(ino)/balanceInodes] += (h | 1) * times
}

// claimedNames returns how many names the row of an inode speaks of.
func claimedNames(ino dfs.Ino, mode, nlink uint32) uint32 {
	switch {
	case ino == dfs.RootIno:
		return 0
	case mode&dfs.TypeMask == dfs.TypeDir:
		return min(nlink, 1)
	}
	return nlink
}

// findDoubts returns the numbers of the sums that are not 0. Rows that cannot be read count for nothing, and their parts
// report them.
func findDoubts(v meta.View) (doubts []uint64) {
	b, c := balance{}, &checker{v: v}
	c.eachInode(func(in *row.Inode) {
		b.add(in.Ino, in.Type(), in.Parent, -uint64(claimedNames(in.Ino, in.Mode, in.Nlink)))
		b.add(dfs.Ino(in.BodyOf()), 0, 0, -in.Alloc)
	})
	c.each(row.KindDentry, 2, func(k, stored []byte) error {
		list, err := row.DecodeDentries(stored)
		for i := 0; err == nil && i < len(list); i++ {
			b.add(list[i].Ino, list[i].Mode, dfs.Ino(row.Number(k, 0)), 1)
		}
		return nil
	})
	c.each(row.KindExtent, 2, func(k, stored []byte) error {
		if e, err := row.DecodeExtent(row.Number(k, 1), stored); err == nil {
			b.add(dfs.Ino(row.Number(k, 0)), 0, 0, uint64(e.Len))
		}
		return nil
	})
	maps.DeleteFunc(b, func(_, sum uint64) bool { return sum == 0 })
	return slices.Sorted(maps.Keys(b))
}

// isBalanced reports whether a part can believe what its inodes claim. The top of a tree job claims a name, and has none.
func (c *checker) isBalanced(doubts []uint64) bool {
	jobs, err := c.v.TreeJobs()
	if err != nil || c.from == 0 && c.to == 0 || slices.ContainsFunc(jobs, func(j *meta.TreeJob) bool { return j.Top != 0 && c.has(j.Top) }) {
		return false
	}
	return !slices.ContainsFunc(doubts, func(n uint64) bool {
		return uint64(c.from)/balanceInodes <= n && n <= uint64(c.to-1)/balanceInodes
	})
}
