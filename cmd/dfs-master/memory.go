package main

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"

	"dfs/internal/host/memshare"
	"dfs/internal/wait"
)

// budget is the memory of a master.
type budget struct {
	given  uint64
	leases atomic.Int64 // bytes, if they may grow beyond their quarter
}

// growWith returns server.Config.LeaseBound.
func (b *budget) growWith(free *memshare.Cache) func(used int64) int64 {
	return func(used int64) int64 {
		b.leases.Store(used)
		return free.Bound(used)
	}
}

// bytes is what was given, and what leases take beyond it, with as much again for garbage.
func (b *budget) bytes() uint64 { return b.given + 2*uint64(max(b.leases.Load()-int64(b.given/4), 0)) }

// limitMemory makes the garbage collector keep the process within --memory, until ctx ends. GOMEMLIMIT in the
// environment goes first.
func limitMemory(ctx context.Context, memory *budget) {
	if os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	used := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	for more := true; more; more = wait.For(ctx, time.Second) {
		metrics.Read(used)
		debug.SetMemoryLimit(memoryLimit(memory.bytes(), used[0].Value.Uint64()+used[1].Value.Uint64()))
	}
}

// programBytes is resident beside what the garbage collector counts: the program's own file.
const programBytes = 48 << 20

// memoryLimit stays below --memory, because the heap passes its limit while a collection runs. It leaves room for garbage
// also when a master needs more than it was given, for its chunks or its connections. Else one collection would follow the other.
func memoryLimit(memory, used uint64) int64 {
	if limit := memory - memory/16 - programBytes; used+used/8 <= limit {
		return int64(limit)
	}
	return int64(used + used/3)
}
