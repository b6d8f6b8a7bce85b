package replica

import (
	"fmt"
	"hash/crc32"
	"math"
)

// Raft takes two entries with the same term and index for the same entry. But a majority that was rolled back uses its terms
// a second time. The remaining master would append their entries to its own, and apply them to other files.

// Landmark names the last committed change with its checksum; empty if that has left the log.
func (n *Node) Landmark() string {
	index, _ := lastChange(n.storage.MemoryStorage, n.committed())
	return n.landmarkAt(index)
}

func (n *Node) landmarkAt(index uint64) string {
	log := n.storage.MemoryStorage // it has a lock of its own
	if last, _ := log.LastIndex(); index == 0 || index > min(last, n.committed()) {
		return ""
	}
	entries, err := log.Entries(index, index+1, math.MaxUint64)
	if err != nil {
		return ""
	}
	return fmt.Sprint(index, entries[0].GetTerm(), crc32.Checksum(entries[0].GetData(), castagnoli))
}

// Contradicts reports whether this node has committed another entry than the Landmark of another node.
func (n *Node) Contradicts(landmark string) bool {
	var index uint64
	_, _ = fmt.Sscan(landmark, &index) // 0 has no entry
	own := n.landmarkAt(index)
	return own != "" && own != landmark
}

// committed also counts the entries that a node which has just started is still applying.
func (n *Node) committed() uint64 { return max(n.Applied(), n.storage.committed) }
