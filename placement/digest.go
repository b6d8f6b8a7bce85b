package placement

import "dfs"

// Digest sums up a set of chunks, in any order. The leader and a chunk server compare their digests of a placement group.
// So the sum is part of the protocol, and must not change.
type Digest uint64

// Add adds a chunk that is not in the set.
func (d *Digest) Add(id dfs.ChunkID) { *d += digestOf(id) }

// Remove takes away a chunk that is in the set.
func (d *Digest) Remove(id dfs.ChunkID) { *d -= digestOf(id) }

// digestOf mixes the bits in another way than dfs.ChunkID.PG, whose low bits are the same in a whole group.
func digestOf(id dfs.ChunkID) Digest {
	z := uint64(id)
	z = (z ^ z>>33) * 0xff51afd7ed558ccd
	z = (z ^ z>>33) * 0xc4ceb9fe1a85ec53
	return Digest(z ^ z>>33)
}
