package server_test

import (
	"errors"
	"os"
	"slices"
	"testing"

	"dfs"
	"dfs/chunk"
	"dfs/chunk/server"
	"dfs/internal/disk"
	"dfs/proto/metapb"
)

// stock makes n sealed chunks with records of a size in the data folders of a disk, and returns them and their files.
func stock(t testing.TB, fs disk.FS, dirs []string, n, records, bytes int) (list []*metapb.Fragment, files []string) {
	t.Helper()
	s, err := chunk.Open(chunk.Config{FS: fs, Dirs: dirs, Cluster: testCluster})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	data := make([]byte, bytes)
	crcs := dfs.PageCRCs(nil, data)
	for seq := range uint64(n) {
		id, end := dfs.MakeChunkID(dfs.DefaultLayout, seq+1), uint32(dfs.FirstRecord)
		for i := 0; i < records && err == nil; i++ {
			end, err = s.Append(chunk.Record{Chunk: id, Session: 5, Offset: end, RecordLen: uint32(bytes), Data: data, CRCs: crcs})
		}
		_, unsealed := s.Seal(id)
		file, absent := s.Path(id, 0)
		if err := errors.Join(err, unsealed, absent); err != nil {
			t.Fatal(err)
		}
		list, files = append(list, &metapb.Fragment{Chunk: uint64(id), End: end}), append(files, file)
	}
	return list, files
}

func TestAuditFindsDamageInUnopenedFiles(t *testing.T) {
	fs, m := disk.NewMem(), startMaster(t, "127.0.0.1:0")
	list, files := stock(t, fs, []string{"/data"}, 6, 1, 40_000)
	cut := func(name string, size int64) error {
		f, err := fs.OpenFile(name, os.O_RDWR)
		if err != nil {
			return err
		}
		return errors.Join(f.Truncate(size), f.Close())
	}
	if err := errors.Join(cut(files[2], 0), cut(files[5], dfs.FirstRecord), fs.Remove(files[1]), fs.Flip(files[3], 20, 1), fs.Flip(files[3], dfs.FirstRecord+20, 1)); err != nil {
		t.Fatal(err)
	}
	list[4].End += dfs.PageBytes
	var lack []uint64
	m.mu.Lock()
	m.expected = list
	m.repairs = func(req *metapb.RepairsRequest) *metapb.RepairsReply {
		lack = append(lack, req.Lack...)
		return &metapb.RepairsReply{}
	}
	m.mu.Unlock()
	startServer(t, m.addr, 1, func(c *server.Config) { c.FS, c.FilesMax = fs, 1 })
	var got []uint64
	waitFor(t, "the last fragment is reported", func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		got = slices.Compact(slices.Sorted(slices.Values(lack)))
		return slices.Contains(got, list[5].Chunk)
	})
	if want := []uint64{list[1].Chunk, list[2].Chunk, list[3].Chunk, list[4].Chunk, list[5].Chunk}; !slices.Equal(got, want) {
		t.Errorf("%x are reported, want %x", got, want)
	}
}
