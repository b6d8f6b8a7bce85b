package fuse

import (
	"os"
	"runtime"

	"dfs/fuse/internal/device"
)

// AddProcessors is for a process that serves one mount. It raises GOMAXPROCS, unless the environment sets that. A reader
// that waits for the kernel keeps one of Go's processors for up to 20 ms, and so does the hold on unmounts. Without more of
// them, replies of the cluster would wait that long.
func AddProcessors() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(device.Cores + device.SpareReaders() + 2)
	}
}
