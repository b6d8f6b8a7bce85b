package client

import (
	"slices"
	"testing"

	"dfs"
	"dfs/proto/metapb"
)

func TestUnusedLeasesAreThoseWithoutARecentUse(t *testing.T) {
	l := newLeases(&FS{cfg: Config{Clock: func() int64 { return 0 }}})
	l.attach(1, 1, l.requestTime(), nil)
	l.cacheLeases(l.requestTime(), []*metapb.Lease{{Ino: 7, Serial: 1}, {Ino: 8, Serial: 2}})
	for range unusedBeats + 1 {
		if unused := l.unused(); len(unused) > 0 {
			t.Fatalf("%v are unused too early", unused)
		}
		l.attr(7)
		l.renew(1, 1)
	}
	if unused := l.unused(); !slices.Equal(unused, []dfs.Ino{8}) {
		t.Errorf("unused: %v", unused)
	}
}
