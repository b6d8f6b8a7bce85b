package fetch

import (
	"testing"
	"time"

	"dfs"
)

// A slow server does not raise the bound after which a read tries others. It comes last, and a read
// tries it again from time to time.
func TestSlowServerComesLastAndIsTriedAgain(t *testing.T) {
	h, now := newHealth(), time.Unix(1000, 0)
	all := []source{{server: 1}, {server: 2}}
	if d := h.hedge(all, 1, 4096, now); d != hedgeUnknown {
		t.Errorf("nothing is known: %v", d)
	}
	for range 5 {
		h.answered(2, 4096, 2*time.Millisecond, now)
	}
	for i := range 5 {
		if slow := h.slow(1, now); slow != (i >= slowAfter) {
			t.Errorf("after %d slow reads: slow %t", i, slow)
		}
		h.gaveUp(1, 4096, 100*time.Millisecond, now)
		if d := h.hedge(all, 1, 4096, now); d != 8*time.Millisecond {
			t.Errorf("bound is %v", d)
		}
	}
	if h.slow(2, now) {
		t.Error("the fast one is slow")
	}
	now = now.Add(slowFor)
	if h.slow(1, now) || !h.slow(1, now) {
		t.Error("not exactly one read tries it again")
	}
	h.gaveUp(1, 4096, time.Second, now)
	if !h.slow(1, now) {
		t.Error("it was slow again")
	}
	now = now.Add(slowFor)
	h.answered(1, 4096, time.Millisecond, now)
	if h.slow(1, now) {
		t.Error("it is fast again")
	}
}

// There is a budget for reads that also try another server. Large reads have their own bound.
func TestHedgesAreFew(t *testing.T) {
	h, now := newHealth(), time.Unix(1000, 0)
	n := 0
	const reads = 1000
	for range reads {
		h.hedge([]source{{server: dfs.NodeID(1)}}, 1, 4096, now)
		if h.mayHedge() {
			n++
		}
	}
	if n < reads/10 || n > reads/10+hedgeBurst {
		t.Errorf("%d of %d reads", n, reads)
	}
	h.answered(1, 4096, 2*time.Millisecond, now)
	h.answered(1, 4<<20, 40*time.Millisecond, now)
	if d := h.hedge([]source{{server: 1}}, 1, 4<<20, now); d != 160*time.Millisecond {
		t.Errorf("bound of a large read is %v", d)
	}
	if h.slow(1, now) {
		t.Error("a large read took longer than a small one")
	}
}

func TestServersAreSlowWithinTheirClass(t *testing.T) {
	fr, now := New(t.Context(), Config{}), time.Unix(1000, 0)
	ssd, hdd := fr.healthOf(dfs.MakeChunkID(dfs.DefaultLayout, 1)), fr.healthOf(dfs.MakeChunkID(dfs.DefaultLayout.On(1), 2))
	for range slowAfter {
		ssd.answered(1, 4096, time.Millisecond, now)
		hdd.answered(2, 4096, 25*time.Millisecond, now)
		hdd.answered(3, 4096, time.Second, now)
	}
	if hdd.slow(2, now) || !hdd.slow(3, now) {
		t.Error("want only the sick hard disk to come last")
	}
}

func TestReadsWaitLongerOnlyWhileAllServersAreSlow(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		usual []time.Duration // 0: not measured
		k     int
		want  time.Duration
	}{
		{[]time.Duration{900 * ms, 400 * ms, 600 * ms}, 1, 1600 * ms},
		{[]time.Duration{900 * ms, 900 * ms, 900 * ms}, 2, hedgeBusy},
		{[]time.Duration{900 * ms, 900 * ms, 0}, 1, hedgeMax},
		{[]time.Duration{900 * ms, 900 * ms, 10 * ms}, 1, 40 * ms},
		{[]time.Duration{900 * ms, 900 * ms, 10 * ms}, 2, hedgeMax},
	} {
		h, now := newHealth(), time.Now()
		var all []source
		for i, d := range c.usual {
			if all = append(all, source{server: dfs.NodeID(i + 1)}); d > 0 {
				h.answered(all[i].server, dfs.RecordBytes, d, now)
			}
		}
		if got := h.hedge(all, c.k, dfs.RecordBytes, now); got != c.want {
			t.Errorf("%d of servers that take %v: a second read after %v, want %v", c.k, c.usual, got, c.want)
		}
	}
}
