package main

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"dfs/internal/wait"
)

// limitMemory makes the garbage collector keep the process within --memory, until ctx ends. GOMEMLIMIT in the
// environment goes first.
func limitMemory(ctx context.Context, memory uint64) {
	if os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	used := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	for wait.For(ctx, time.Second) {
		metrics.Read(used)
		debug.SetMemoryLimit(memoryLimit(memory, used[0].Value.Uint64()+used[1].Value.Uint64()))
	}
}

// memoryLimit leaves room for garbage also when a master needs more than it was given, for its chunks or its
// connections. Else one collection would follow the other.
func memoryLimit(memory, used uint64) int64 { return int64(max(memory, used+used/3)) }
