package fetch

import (
	"io"
	"os"

	"dfs"
	"dfs/chunk/record"
	"dfs/rpc"
)

// nowBytes is the largest read that costs less than a goroutine and the timers which guard against a hung disk.
const nowBytes = 64 << 10

// readNow is read for bytes that the kernel has in memory, of a file that is open. While a read waits for a disk it does not
// try: the kernel would queue more reads for a disk that may hang.
func (d *direct) readNow(src source, e dfs.Extent, from, to int) (off int, data []byte) {
	if d.waiting.Load() > 0 {
		return 0, nil
	}
	d.mu.Lock()
	f := d.useLocked(directKey{src.server, e.Chunk, uint32(src.position)})
	d.mu.Unlock()
	if f == nil {
		return 0, nil
	}
	defer d.release(f, false)
	p := record.Piece{Chunk: e.Chunk, Fragment: uint32(src.position), Record: e.Record, Off: uint32(from), Len: uint32(to - from)}
	buf := rpc.Alloc(p.BufBytes())
	pages, err := record.Read(inMemory{f.file}, &d.heads, p, buf)
	if err != nil || int(pages.Off)+len(pages.Data) < to {
		rpc.Free(buf)
		return 0, nil
	}
	d.reads.Add(1)
	return int(pages.Off), pages.Data
}

// inMemory is the pages of a file that the kernel has cached.
type inMemory struct{ file *os.File }

// ReadAt implements io.ReaderAt.
func (m inMemory) ReadAt(p []byte, off int64) (int, error) {
	n, err := readCached(m.file, p, off)
	if err == nil && n == len(p) {
		return n, nil
	}
	return 0, io.ErrUnexpectedEOF
}
