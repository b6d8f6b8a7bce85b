package record

import (
	"fmt"
	"io"
	"slices"
	"sync"

	"dfs"
	"dfs/internal/base/list"
)

// Piece says where some bytes of a record are.
type Piece struct {
	Chunk    dfs.ChunkID
	Fragment uint32
	Record   uint32 // where the record begins in the fragment file, bytes
	Off      uint32 // in the record's payload in this fragment, bytes
	Len      uint32 // bytes

	Unchecked bool // the caller compares the pages with their checksums
}

// Pages is a run of whole pages of a record's payload.
type Pages struct {
	Off  uint32   // of Data in the payload: a multiple of the page size
	CRCs []uint32 // of each page
	Data []byte   // only the payload's last page may be short
}

// BufBytes returns the size of a buffer for Read.
func (p Piece) BufBytes() int {
	return dfs.Pages(int(p.Off%dfs.PageBytes)+min(int(p.Len), dfs.FragmentBytes)) * dfs.PageBytes
}

var blocks = sync.Pool{New: func() any { b := make([]byte, dfs.PageBytes); return &b }}

// Read returns the checked pages of a fragment file that hold a piece. It reads them to buf if buf is
// long enough. The result is shorter than the piece when the payload ends before it. Errors wrap a
// dfs.Errno:
//   - EIO: the bytes are not those that were written;
//   - ENOENT: the record was dead, and there is a hole now;
//   - EINVAL: the piece is malformed.
func Read(file io.ReaderAt, cache *Cache, p Piece, buf []byte) (Pages, error) {
	if p.Record < dfs.FirstRecord || p.Record%dfs.PageBytes != 0 || p.Len == 0 {
		return Pages{}, fmt.Errorf("%d bytes of a record at %d: %w", p.Len, p.Record, dfs.EINVAL)
	}
	h, ok := cache.get(p.Chunk, p.Record)
	if prefetch(file, p, !ok); !ok {
		block := blocks.Get().(*[]byte)
		defer blocks.Put(block)
		n, err := file.ReadAt(*block, int64(p.Record))
		if err != nil && err != io.EOF { // the block has the bytes of an earlier read
			return Pages{}, fmt.Errorf("%w: %w", dfs.EIO, err)
		}
		clear((*block)[n:])
		if h, err = Decode((*block)[:n], p.Record); err != nil {
			if _, hole := DecodeHole(*block, p.Record); hole || insideHole(file, p.Record, *block) {
				return Pages{}, fmt.Errorf("record at %d is gone: %w", p.Record, dfs.ENOENT)
			}
			return Pages{}, fmt.Errorf("%w: %w", dfs.EIO, err)
		}
		if h.Chunk != p.Chunk || h.Fragment != p.Fragment {
			return Pages{}, fmt.Errorf("record at %d is of fragment %d of chunk %s: %w", p.Record, h.Fragment, h.Chunk, dfs.EIO)
		}
		if h.Intents = nil; int(h.Head()+h.Len) <= n { // the block has the payload too, so a cached header would save no access
			file = readBlock{(*block)[:n], int64(p.Record)}
		} else {
			cache.put(p.Chunk, h)
		}
	}
	if p.Off >= h.Len {
		return Pages{}, fmt.Errorf("record at %d has %d bytes, not %d: %w", p.Record, h.Len, p.Off, dfs.EINVAL)
	}
	return readPages(file, h, p, buf)
}

// readBlock is bytes that were read from a file at an offset.
type readBlock struct {
	data []byte
	off  int64
}

// ReadAt implements io.ReaderAt, within the block.
func (b readBlock) ReadAt(p []byte, off int64) (int, error) { return copy(p, b.data[off-b.off:]), nil }

// exactBytes is the size of a piece from which on the kernel must not read ahead. The client does that itself, and takes the next
// records from another copy.
const exactBytes = 64 << 10

// prefetch requests the pages of a piece from the disk, together with the head if that is needed. A read that finds its pages
// requested starts no read-ahead.
func prefetch(file io.ReaderAt, p Piece, head bool) {
	f, can := file.(interface{ Prefetch(off, n int64) })
	if !can || p.Off+p.Len <= dfs.PageBytes || !head && p.Len < exactBytes {
		return
	}
	from := int64(p.Record) + dfs.PageBytes + int64(p.Off)
	to := from + int64(min(p.Len, dfs.FragmentBytes))
	switch {
	case !head || p.Len < exactBytes:
	case p.Off < dfs.PageBytes:
		from = int64(p.Record)
	default:
		f.Prefetch(int64(p.Record), dfs.PageBytes)
	}
	f.Prefetch(from, to-from)
}

// insideHole reports whether an offset lies behind the first block of a hole. block has the page at that offset, and is scratch
// memory then. A client with old extents asks for such a record, and that is no damage.
func insideHole(file io.ReaderAt, off uint32, block []byte) bool {
	if slices.ContainsFunc(block, func(b byte) bool { return b != 0 }) {
		return false
	}
	var h Header
	for at := uint32(dfs.FirstRecord); at < off; at += h.Space() {
		var err error
		if h, err = ReadHeader(file, at, block); err != nil {
			var hole bool
			if h, hole = DecodeHole(block, at); !hole {
				return false
			}
		}
	}
	return h.Hole > 0 && off < h.Offset+h.Hole
}

// readPages reads and checks the pages around a piece.
func readPages(file io.ReaderAt, h Header, p Piece, buf []byte) (Pages, error) {
	first := p.Off / dfs.PageBytes
	from := first * dfs.PageBytes
	to := h.Len
	if end := uint64(p.Off) + uint64(p.Len); end < uint64(to) {
		to = uint32(min((end+dfs.PageBytes-1)/dfs.PageBytes*dfs.PageBytes, uint64(to)))
	}
	if n := int(to - from); cap(buf) < n {
		buf = make([]byte, n)
	} else {
		buf = buf[:n]
	}
	if n, err := file.ReadAt(buf, int64(p.Record+h.Head()+from)); n < len(buf) {
		if err == io.EOF {
			err = fmt.Errorf("file is cut off in the record at %d: %w", p.Record, dfs.EIO)
		}
		return Pages{}, err
	}
	out := Pages{Off: from, CRCs: h.CRCs[first : int(first)+dfs.Pages(len(buf))], Data: buf}
	if p.Unchecked {
		return out, nil
	}
	if err := dfs.CheckPages(from, buf, out.CRCs); err != nil {
		return Pages{}, fmt.Errorf("record at %d: %w", p.Record, err)
	}
	return out, nil
}

// ReadHeader reads the header and the checksums of a record. block is a page of scratch memory. The
// intents share it.
func ReadHeader(file io.ReaderAt, off uint32, block []byte) (Header, error) {
	n, err := file.ReadAt(block, int64(off))
	if err != nil && err != io.EOF {
		return Header{}, err
	}
	return Decode(block[:n], off)
}

// headBytesMax limits the memory of a Cache, unless it has a larger Max.
const headBytesMax = 8 << 20

// Cache keeps the headers of recently read records. A read in the middle of a large record then costs one
// access to the disk. Records never change, so the headers stay valid.
type Cache struct {
	Max int // bytes; set before the first read

	mu    sync.Mutex
	lru   list.List[*Header] // the oldest first
	index map[dfs.ChunkID]map[uint32]*list.Place
	bytes int
}

// headCost estimates the memory of a header.
func headCost(h *Header) int { return 256 + dfs.PageCRCBytes*len(h.CRCs) }

func (c *Cache) get(id dfs.ChunkID, record uint32) (Header, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.index[id][record]
	if e == nil {
		return Header{}, false
	}
	return *c.lru.MoveToBack(e), true
}

func (c *Cache) put(id dfs.ChunkID, h Header) {
	c.mu.Lock()
	defer c.mu.Unlock()
	records := c.index[id]
	if c.index == nil {
		c.index = map[dfs.ChunkID]map[uint32]*list.Place{}
	}
	if records == nil {
		records = map[uint32]*list.Place{}
		c.index[id] = records
	}
	if records[h.Offset] != nil {
		return
	}
	records[h.Offset] = c.lru.PushBack(&h)
	c.bytes += headCost(&h)
	for c.bytes > max(c.Max, headBytesMax) {
		c.removeLocked(c.lru.Front())
	}
}

// Drop removes the records of a chunk.
func (c *Cache) Drop(id dfs.ChunkID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.index[id] {
		c.removeLocked(e)
	}
}

// +checklocks:c.mu
func (c *Cache) removeLocked(e *list.Place) {
	h := c.lru.Remove(e)
	c.bytes -= headCost(h)
	records := c.index[h.Chunk]
	delete(records, h.Offset)
	if len(records) == 0 {
		delete(c.index, h.Chunk)
	}
}
