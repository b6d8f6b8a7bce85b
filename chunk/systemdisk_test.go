package chunk_test

import (
	"testing"

	"dfs/chunk"
	"dfs/internal/disk"
)

func TestSystemDiskKeepsMoreFreeThanAKubeletWants(t *testing.T) {
	s := open(t, disk.NewMem(), chunk.Config{Node: 1, Cluster: 9, Dirs: []string{"/a"}, System: []string{"/a/"}})
	if reserve, rest := s.Reserved(), s.Disks()[0].Total; reserve/15 <= rest/85 {
		t.Errorf("%d bytes are in reserve beside %d, want more than 15 %%", reserve, rest)
	}
}
