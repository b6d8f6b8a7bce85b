package main

import "testing"

func TestLimitOfTheHeapLeavesRoomOnBothSides(t *testing.T) {
	for _, memory := range []uint64{1 << 30, 8 << 30} {
		for used := uint64(0); used < 2*memory; used += memory / 64 {
			limit := uint64(memoryLimit(memory, used))
			if limit < used+used/8 || used <= memory/4*3 && limit > memory-memory/16 {
				t.Errorf("%d of %d MiB are in use, and the limit is %d", used>>20, memory>>20, limit>>20)
			}
		}
	}
}
