package predict

import "testing"

func TestReadAheadFollowsSequentialReadersOnly(t *testing.T) {
	var ra ReadAhead
	var total int64
	for off := int64(0); off < 64<<20; off += 128 << 10 {
		from, to := ra.Advise(off, 128<<10, 0, aheadBytes)
		if to > off+(128<<10)+aheadBytes || from < 0 || to < from {
			t.Fatalf("at %d: [%d,%d)", off, from, to)
		}
		total += to - from
	}
	if total < 60<<20 || total > 80<<20 {
		t.Errorf("%d MiB ahead of 64", total>>20)
	}
	ra = ReadAhead{}
	for i := range int64(100) {
		if from, to := ra.Advise(i*7919%100*(16<<20)+5, 4096, 0, aheadBytes); from < to {
			t.Errorf("read ahead of a reader that jumps: [%d,%d)", from, to)
		}
	}
}

func TestReadAheadEndsWhereAnotherThreadHasBegun(t *testing.T) {
	const each, step = 16 << 20, 1 << 20
	var ra ReadAhead
	for off := int64(0); off < each; off += step {
		ra.Advise(each+off, step, 0, 4*aheadBytes)
		if from, to := ra.Advise(off, step, 0, 4*aheadBytes); from < to && to > each {
			t.Fatalf("at %d: [%d,%d)", off, from, to)
		}
	}
	ra = ReadAhead{places: []aheadPlace{{start: each, next: 2 * each, window: step}, {next: each, upto: each, window: step}}}
	if from, to := ra.Advise(each, step, 0, 4*aheadBytes); from >= to {
		t.Error("a thread that reads on gets no read-ahead")
	}
}

func TestThreadThatWaitsCostsOthersNoReadAhead(t *testing.T) {
	const apart, step = 1 << 30, 1 << 20
	var both, alone ReadAhead
	for off := int64(0); off < 16*step; off += step {
		if off < 4*step {
			both.Advise(apart+off, step, 0, 4*aheadBytes)
		}
		_, got := both.Advise(off, step, 0, 4*aheadBytes)
		if _, want := alone.Advise(off, step, 0, 4*aheadBytes); got != want {
			t.Fatalf("at %d: up to %d, want %d", off, got, want)
		}
	}
}
