// Package garbage tunes Go's collector for a process that serves mounts.
package garbage

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// garbageMin is how much garbage may gather, however small the rest of the heap is.
const garbageMin = 32 << 20

// Limit makes the collector keep the process near so many bytes. GOGC and GOMEMLIMIT in the environment go first.
func Limit(bytes int64) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(bytes)
	}
	if os.Getenv("GOGC") == "" {
		paceCollector(100)
	}
}

// paceCollector sets, now and after each collection, how much garbage may gather before the next one.
//
// The runtime lets as much gather as is in use. Most of what a mount uses is buffers, which have no pointers: a
// collection does not look into them, and costs the same however many there are. So only the rest
// counts here: as much garbage may gather as there are bytes to look into.
func paceCollector(percent int) {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}}
	metrics.Read(samples)
	if next := garbagePercent(samples[0].Value.Uint64(), samples[1].Value.Uint64()); next != percent {
		debug.SetGCPercent(next)
		percent = next
	}
	// The next collection finds this object unused, and calls paceCollector.
	runtime.AddCleanup(new([64]byte), paceCollector, percent)
}

// garbagePercent is the garbage that may gather, in percent of the live bytes, of which the collector looks
// into scanned.
func garbagePercent(live, scanned uint64) int {
	live = max(live, 1<<20)                               // none are counted before the first collection
	return max(1, int(100*max(scanned, garbageMin)/live)) // 0 would let one collection follow another
}
