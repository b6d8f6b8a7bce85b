package fuse

import (
	"bytes"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dfs"
	"dfs/internal/virtualtime"
)

// heldProbes is the probes that wait for the lock of an inode.
type heldProbes chan chan struct{}

func newHeldProbes() (heldProbes, *writeCalls) {
	h := make(heldProbes, 2*probesMax)
	return h, &writeCalls{closed: new(atomic.Bool), probe: func() {
		passed := make(chan struct{})
		h <- passed
		<-passed
	}}
}

func continues(c *writeCalls, p writePart) bool {
	is, _ := c.arrive(p)
	return is
}

func (h heldProbes) count() int {
	synctest.Wait()
	return len(h)
}

func (h heldProbes) pass(n int) {
	for range n {
		close(<-h)
	}
	synctest.Wait()
}

func TestWriteGoesOnUntilAProbeOfItsLastPartHasPassed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		held, c := newHeldProbes()
		if continues(c, writePart{off: 0, len: 10}) || held.count() > 0 {
			t.Fatal("the first part continues a call, or has a probe without a recall")
		}
		if !c.goesOn() || !continues(c, writePart{off: 10, len: 10}) {
			t.Fatal("the call has ended while the kernel has the lock")
		}
		if held.pass(1); !c.goesOn() {
			t.Fatal("a probe from before the last part has ended the call")
		}
		if held.pass(1); c.goesOn() || continues(c, writePart{off: 20, len: 10}) {
			t.Fatal("the call goes on after its probe has passed")
		}
		if continues(c, writePart{off: 50, len: 10}) || continues(c, writePart{thread: 1, off: 60, len: 10}) {
			t.Fatal("a part at another offset, or of another thread, continues a call")
		}
	})
}

func TestLongWritesDoNotKeepTheLeaseForEver(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		held, c := newHeldProbes()
		off, began := int64(0), time.Now()
		continues(c, writePart{})
		for c.goesOn() {
			for range 3 * probesMax {
				continues(c, writePart{off: off, len: 1})
				off++
			}
			if held.count() > probesMax || time.Since(began) > 2*starvedAfter {
				t.Fatalf("%d probes after %v", held.count(), time.Since(began))
			}
			held.pass(held.count())
		}
		if took := time.Since(began); took < starvedAfter {
			t.Errorf("the call counts as ended without a proof after %v", took)
		}
	})
}

// appendParts appends parts of one byte in an order. The kernel takes the file to end at 0. Part fails is not written.
func appendParts(file []byte, order []int, fails int) []byte {
	var o appendOrder
	for _, i := range order {
		p := writePart{unique: uint64(2 * i), off: int64(i), len: 1}
		_, _ = o.inOrder(p, func() int64 { return int64(len(file)) }, func(overtaken int64) (int, error) {
			if i == fails {
				return 0, dfs.EDQUOT
			}
			file = slices.Insert(file, len(file)-int(overtaken), byte('0'+i))
			return 1, nil
		})
	}
	return file
}

func TestPartGoesInFrontOfThoseThatTheLastProcessWrote(t *testing.T) {
	var o appendOrder
	o.inherit(map[uint64]int64{2: 1, 6: 10, 8: 100})
	if overtaken, skip := o.find(writePart{unique: 4}); overtaken != 110 || skip {
		t.Errorf("%d bytes belong behind it; skipped: %v", overtaken, skip)
	}
}

func TestPartsOfAnAppendKeepTheirOrder(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		for _, before := range []string{"", "x", "xxxxxx"} {
			for _, order := range [][]int{{0, 1, 2, 3}, {1, 0, 3, 2}, {3, 2, 1, 0}, {0, 2, 3, 1}} {
				if got := appendParts([]byte(before), order, -1); !bytes.Equal(got, []byte(before+"0123")) {
					t.Errorf("%v behind %q: %q", order, before, got)
				}
			}
		}
		if got := appendParts(nil, []int{0, 1, 2, 3}, 1); string(got) != "0" {
			t.Errorf("with a second part that fails: %q", got)
		}
	})
}
