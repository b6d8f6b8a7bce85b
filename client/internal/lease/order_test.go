package lease

import (
	"testing"
	"unsafe"

	"dfs"
	"dfs/proto/metapb"
)

// walker uses a table of 1,024 inodes as a client does.
type walker struct{ *Table }

const walkerTerm = 1

func newWalker() walker {
	w := walker{loneTable()}
	w.Attach(walkerTerm, 1, w.RequestTime(), nil, forgetNothing)
	return w
}

// walk uses so many inodes, and returns how many were cached. A heartbeat comes after each 100.
func (w walker) walk(from dfs.Ino, inodes int) (hits int) {
	for i := range inodes {
		if i%100 == 0 {
			w.Renew(walkerTerm, 1)
		}
		if ino := from + dfs.Ino(i); w.UseLease(ino) != 0 {
			hits++
		} else {
			w.CacheLeases(w.RequestTime(), []*metapb.Lease{{Ino: uint64(ino), Serial: walkerTerm<<termShift + 1}})
			w.Evict(w.LeastUsed())
		}
	}
	return hits
}

func TestWalkInALoopKeepsWhatHasSettled(t *testing.T) {
	for inodes, want := range map[int]int{1000: 1000, 1100: 500, 2000: 500, 10_000: 500} {
		w := newWalker()
		w.walk(1, inodes)
		for pass := 2; pass <= 4; pass++ {
			if hits := w.walk(1, inodes); hits < want || w.Counts().Inodes > 1024 {
				t.Errorf("pass %d over %d inodes: %d hits, want %d; %d are cached", pass, inodes, hits, want, w.Counts().Inodes)
			}
		}
	}
}

func TestLongWalkSparesTheWorkingSet(t *testing.T) {
	w := newWalker()
	w.walk(1, 400)
	w.walk(1000, 20_000)
	if hits := w.walk(1, 400); hits != 400 {
		t.Errorf("%d of 400 inodes are still cached", hits)
	}
}

func TestNewWorkingSetDisplacesAnOldOne(t *testing.T) {
	for inodes, passes := range map[int]int{400: 1, 900: 2} {
		w := newWalker()
		w.walk(1, 5000)
		for range passes {
			w.walk(10_000, inodes)
		}
		if hits := w.walk(10_000, inodes); hits != inodes {
			t.Errorf("after %d passes, %d of %d new inodes are cached", passes, hits, inodes)
		}
	}
}

func TestTableShrinksWithItsBound(t *testing.T) {
	w := newWalker()
	w.Metadata.Store(8 << 20)
	w.walk(1, 8000)
	w.walk(1, 100)
	w.Metadata.Store(1 << 20)
	w.Evict(w.LeastUsed())
	if cached, hits := w.Counts().Inodes, w.walk(1, 100); cached > 1024 || hits != 100 {
		t.Errorf("%d inodes stay, with %d of the 100 that were used last", cached, hits)
	}
}

// The allocator's next size is a tenth larger.
func TestEntryStaysSmall(t *testing.T) {
	if size := unsafe.Sizeof(Entry{}); size > 320 {
		t.Errorf("an entry takes %d bytes, want 320 at most", size)
	}
}
