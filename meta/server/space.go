package server

import (
	"dfs"
	"dfs/meta/repair"
	"dfs/proto/adminpb"
)

// usable converts raw bytes to those that programs see.
func usable(raw uint64, l dfs.Layout) uint64 { return raw / uint64(l.Width()) * uint64(l.Data()) }

// addSpace says what takes the space of the servers.
func addSpace(out *adminpb.StatusReply, snap *overview, u repair.Usage) {
	// A new leader does not know which holes were punched, and counts too much until its first look for dead bytes.
	stored := min(u.Stored, out.UsedBytes)
	out.Space = &adminpb.Space{
		StoredBytes: stored, OtherBytes: out.UsedBytes - stored, WritableBytes: usable(out.FreeBytes, snap.layout),
		FileBytes: snap.counters.Bytes, HistoryBytes: u.Live - min(snap.counters.Bytes, u.Live),
	}
	up := 0
	for _, s := range out.Servers {
		if s.Alive && s.State != dfs.ServerDown.String() {
			up++
		}
	}
	if up < snap.layout.MinWrite() {
		out.Space.WritableBytes = 0
	}
}
