package server

import (
	"testing"

	"dfs"
)

func TestRestoresAreCountedByMapAndChunks(t *testing.T) {
	chunks := []dfs.ChunkID{dfs.MakeChunkID(dfs.DefaultLayout, 2*dfs.RestoreJump+7), dfs.MakeChunkID(dfs.DefaultLayout, 7)}
	if a, b, c := restoresOf(nil, chunks[1:]), restoresOf(nil, chunks), restoresOf(&dfs.ClusterMap{Epoch: 3*dfs.RestoreJump + 1}, chunks); a != 0 || b != 2 || c != 3 {
		t.Errorf("got %d, %d and %d, want 0, 2 and 3", a, b, c)
	}
}
