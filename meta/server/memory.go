package server

import (
	"cmp"

	"dfs/meta/clients/lease"
)

// DefaultMemory is the default of Config.Memory, and the least that makes sense.
const DefaultMemory = 1 << 30

// baseMemory is what a master needs in any case: the Raft log, requests under way, and the program.
const baseMemory = 512 << 20

// cacheShare returns the bytes of the store's cache. The garbage collector lets them double, so they take three quarters
// of the memory above baseMemory.
func cacheShare(memory uint64) int64 {
	return int64((max(memory, DefaultMemory) - baseMemory) / 8 * 3)
}

// leasesMost returns the bound of all leases while there are so many. They get a quarter of the memory, or what
// Config.LeaseBound allows if that is more.
func (s *Server) leasesMost(leases int) int {
	bytes := int64(cmp.Or(s.cfg.Memory, DefaultMemory) / 4)
	if s.cfg.LeaseBound != nil {
		bytes = max(bytes, s.cfg.LeaseBound(int64(leases)*lease.BytesEach))
	}
	return int(bytes / lease.BytesEach)
}
