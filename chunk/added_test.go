package chunk_test

import (
	"slices"
	"testing"

	"dfs"
	"dfs/chunk"
	"dfs/internal/disk"
	"dfs/test/madeup"
)

// Reports rely on both: a chunk that Has denies is never deleted, and one that counts as added is reported.
func TestOldChunksAreThereAndNotAdded(t *testing.T) {
	const old = 2000 // more than a start opens
	fs := madeup.New(disk.NewMem(), folders(1), old)
	s := open(t, fs, chunk.Config{Dirs: folders(1)})
	opens, fresh := fs.Opens(), madeup.Chunk(old+1)
	if slices.ContainsFunc(s.Chunks(), func(id dfs.ChunkID) bool { return !s.Has(id) }) || s.Has(fresh) || fs.Opens() != opens {
		t.Errorf("Has differs from Chunks, or opens %d files", fs.Opens()-opens)
	}
	s.List(func(chunk.Info) bool { return true })
	data := make([]byte, dfs.PageBytes)
	if _, err := s.Append(chunk.Record{Chunk: fresh, Session: 1, Offset: dfs.FirstRecord, RecordLen: dfs.PageBytes, CRCs: dfs.PageCRCs(nil, data), Data: data}); err != nil {
		t.Fatal(err)
	}
	for _, want := range [][]dfs.ChunkID{{fresh}, nil} {
		if added, whole := s.TakeAdded(); !whole || !slices.Equal(added, want) {
			t.Errorf("added %v, want %v", added, want)
		}
	}
}
