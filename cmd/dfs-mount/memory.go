package main

import (
	"cmp"

	"dfs/internal/host/gctune"
	"dfs/internal/host/memshare"
)

// baseMemory is what a mount may need besides its buffers before the garbage collector works
// harder: code, stacks, requests in flight.
const baseMemory = 64 << 20

// limitMemory keeps the process near the size of its buffers and of what it knows of files. The limit rises by itself
// with a metadata cache that grows.
func limitMemory(opts *options) {
	metadata := cmp.Or(int64(opts.metadata), memshare.Fit(memshare.MetadataLeast))
	gctune.Limit(int64(opts.dirty) + int64(opts.cache) + 2*metadata + baseMemory) // metadata makes as much garbage
}
