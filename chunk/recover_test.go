package chunk_test

import (
	"errors"
	"math/rand/v2"
	"os"
	"testing"

	"dfs"
	"dfs/chunk"
	"dfs/chunk/record"
	"dfs/internal/disk"
)

// newerHeader returns the first page of a record of the next format.
func newerHeader(h record.Header) []byte {
	page := make([]byte, dfs.PageBytes)
	h.Encode(page)
	page[4]++
	record.Sign(page[:dfs.RecordHeaderBytes])
	return page
}

// A power cut can keep the payload of a record and lose its header. Recovery then meets a user's bytes where it looks
// for a header.
func TestPayloadOfATornRecordIsNoNewerFormat(t *testing.T) {
	synced := testRecord(1, 1, dfs.FirstRecord, 9000)
	at := synced.Offset + uint32(dfs.RecordSpace(len(synced.Data))) + dfs.PageBytes
	for _, c := range []struct {
		name  string
		page  []byte
		newer bool
	}{
		{"text with the magic", append([]byte("dfsroot=/mnt/dfs"), make([]byte, 100)...), false},
		{"header of another offset", newerHeader(record.Header{Chunk: synced.Chunk, Session: synced.Session, Offset: dfs.FirstRecord}), false},
		{"header of another chunk", newerHeader(record.Header{Chunk: synced.Chunk + 1, Session: synced.Session, Offset: at}), false},
		{"header of another session", newerHeader(record.Header{Chunk: synced.Chunk, Session: synced.Session + 1, Offset: at}), false},
		{"real header", newerHeader(record.Header{Chunk: synced.Chunk, Session: synced.Session, Offset: at}), true},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := disk.NewMem()
			appendOK(t, open(t, m, chunk.Config{}), synced)
			m = m.Crash(rand.New(rand.NewPCG(1, 1)))
			f, err := m.OpenFile(file(synced), os.O_RDWR)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			_, err = f.WriteAt(c.page, int64(at))
			if err := errors.Join(err, f.Sync()); err != nil {
				t.Fatal(err)
			}
			s := open(t, m, chunk.Config{})
			if !c.newer {
				readOK(t, s, synced)
				return
			}
			info, _ := s.Stat(synced.Chunk)
			if size, err := f.Size(); err != nil || size <= int64(at) || !info.Damaged {
				t.Errorf("a file of a newer version is cut or served: %d bytes, %+v, %v", size, info, err)
			}
		})
	}
}

func TestVerifyFindsDamageBelowThePageCache(t *testing.T) {
	m := disk.NewMem()
	s := open(t, m, chunk.Config{})
	r := testRecord(1, 1, dfs.FirstRecord, 200_000)
	end := appendOK(t, s, r)
	f, err := m.OpenFile(file(r), os.O_RDWR)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	// The disk gets zeros. The right bytes then return to the cache, and most of them never reach the disk.
	payload := int64(r.Offset) + dfs.PageBytes
	_, err = f.WriteAt(make([]byte, len(r.Data)), payload)
	err = errors.Join(err, f.Sync())
	for off := 0; off < len(r.Data) && err == nil; off += 1000 {
		_, err = f.WriteAt(r.Data[off:off+1000], payload+int64(off))
	}
	if err := errors.Join(err, m.Lose(file(r))); err != nil {
		t.Fatal(err)
	}
	if err := s.Look(r.Chunk, end); err != nil { // it reads one page, so it must leave the cache alone
		t.Fatal(err)
	}
	readOK(t, s, r)
	wantErrno(t, s.Verify(r.Chunk, end, noPace), dfs.EIO)
}
