package ingest

import (
	"testing"

	"dfs/mirror/restic"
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
