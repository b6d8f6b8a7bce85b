package server

import (
	"testing"

	"dfs/meta/store"
)

func TestCacheGrowsWithTheMemory(t *testing.T) {
	for memory, want := range map[uint64]int64{0: store.CacheBytes, DefaultMemory: store.CacheBytes, 8 << 30: 2880 << 20} {
		if got := cacheShare(memory); got != want {
			t.Errorf("%d bytes of memory give a cache of %d, want %d", memory, got, want)
		}
	}
}
