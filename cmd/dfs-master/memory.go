package main

import (
	"context"
	"fmt"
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
	for more := true; more; more = wait.For(ctx, time.Second) {
		metrics.Read(used)
		debug.SetMemoryLimit(memoryLimit(memory, used[0].Value.Uint64()+used[1].Value.Uint64()))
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

// machineMemory returns the bytes of this machine's memory; 0 if the kernel does not say.
func machineMemory() uint64 {
	var kib uint64
	info, _ := os.ReadFile("/proc/meminfo")
	_, _ = fmt.Sscanf(string(info), "MemTotal: %d kB", &kib)
	return kib << 10
}
