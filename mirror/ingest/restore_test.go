package ingest

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"dfs/mirror/restic"
	"dfs/mirror/tree"
)

func TestRestoreDoesNotGuessBetweenClusters(t *testing.T) {
	b, all := &backup{job: &job{}}, []restic.Snapshot{{Host: "dfs-a", Path: "/site"}, {Host: "dfs-b", Path: "/site"}}
	for of, want := range map[string]string{"": "", "site": "", "dfs-a:/site": "dfs-a", "dfs-b:/site/": "dfs-b"} {
		b.Of = []byte(of)
		if got, err := b.choose(all); got.Host != want || (err == nil) != (want != "") {
			t.Errorf("--of %q: %v, %v", of, got, err)
		}
	}
}

func TestMemoryOfEnteredFoldersFollowsTheirNumber(t *testing.T) {
	var before, after runtime.MemStats
	var in *entry
	j, name := &job{}, strings.Repeat("n", 200)
	runtime.ReadMemStats(&before)
	for range 1000 {
		in = j.newEntry(in, tree.Enter, name)
	}
	if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 20<<20 {
		t.Errorf("they take %d bytes", after.TotalAlloc-before.TotalAlloc)
	}
}

func TestBackupOfAMirrorNamesTheTimeOfItsFiles(t *testing.T) {
	s := restic.Snapshot{Time: time.Date(2026, 1, 9, 12, 0, 0, 0, time.Local), Tags: []string{restic.BehindTag + "48h0m0s"}}
	if got := describe(s); !strings.Contains(got, "as of 2026-01-07 12:00:00") {
		t.Error(got)
	}
}
