package feed

import (
	"fmt"
	"runtime"
	"testing"

	"dfs"
	"dfs/meta"
)

func heapBytes() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

func TestLogStaysWithinItsBytes(t *testing.T) {
	const limit = 4 << 20
	for _, each := range []int{1, 500} { // events of a commit
		before, l := heapBytes(), NewLog(limit)
		for n := 0; n < 200_000; n += each {
			events := make([]meta.Event, each)
			for i := range events {
				e := &events[i]
				*e = meta.Event{Name: fmt.Sprint("name-", n+i), EventDetails: meta.NoDetails}
				e.EventFacts = meta.EventFacts{Kind: meta.EventRemoved, Index: uint64(n + 1), Position: uint32(i), Ino: dfs.Ino(n + i + 1)}
				if (n+i)%3 == 0 {
					e.Type, e.EventDetails = dfs.TypeDir, &meta.EventDetails{Before: &meta.Permissions{ACL: make([]byte, 100)}}
				}
			}
			// A reader has the log list its turns, and now and then none comes.
			if l.Append(events); n%7 != 0 && !l.isDetached(dfs.Ino(n+1), uint64(n+1)) {
				t.Fatalf("commits of %d: the log has not found the removal of %d", each, n+1)
			}
		}
		if heap := heapBytes() - before; l.Bytes() > limit || l.Bytes() < limit*9/10 || heap > limit*5/4 {
			t.Errorf("commits of %d: the log counts %d bytes and takes %d, with a limit of %d", each, l.Bytes(), heap, limit)
		}
		l.Append([]meta.Event{{EventFacts: meta.EventFacts{Kind: meta.EventPurged, Index: 1 << 20}, EventDetails: meta.NoDetails}})
		if l.Bytes() != 0 || len(l.batches)+len(l.renames)+len(l.rights) > 0 {
			t.Errorf("after a purge: %d bytes, %d batches, %d and %d inodes", l.Bytes(), len(l.batches), len(l.renames), len(l.rights))
		}
	}
}
