package server

import (
	"math/bits"

	"dfs"
	"dfs/proto/adminpb"
)

// usage sums up the chunk records.
type usage struct {
	stored uint64 // raw bytes of the fragments that are there
	live   uint64 // bytes that extents of files and snapshots refer to
}

// add adds a chunk, or takes it away with n -1.
func (u *usage) add(k chunkRecord, n int) {
	u.stored += uint64(n * bits.OnesCount32(k.present) * int(k.committed-min(k.reclaimed, k.committed)))
	u.live += uint64(n) * k.live
}

// usable converts raw bytes to those that programs see.
func usable(raw uint64, l dfs.Layout) uint64 { return raw / uint64(l.Width()) * uint64(l.Data()) }

// addSpace says what takes the space of the servers.
func addSpace(out *adminpb.StatusReply, snap *overview, u usage) {
	// A new leader does not know which holes were punched, and counts too much until its first look for dead bytes.
	stored := min(u.stored, out.UsedBytes)
	out.Space = &adminpb.Space{
		StoredBytes: stored, OtherBytes: out.UsedBytes - stored, WritableBytes: usable(out.FreeBytes, snap.layout),
		FileBytes: snap.counters.Bytes, HistoryBytes: u.live - min(snap.counters.Bytes, u.live),
	}
}
