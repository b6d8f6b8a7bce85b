package diskcache

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"sync/atomic"
	"syscall"

	"dfs"
	"dfs/internal/disk"
	"dfs/rpc"
)

// The file of a chunk begins with a table, which has a checksum for each page, or 0 for one that is absent. The pages follow.

const sumBytes = 4

// name names the file of a chunk.
type name struct {
	life  uint64
	chunk dfs.ChunkID
}

func (r Record) name() name { return name{r.Life, r.Chunk} }

// pages returns how many the file can have.
func (n name) pages() int64 { return int64(n.chunk.Layout().Data()) * dfs.ChunkBytes / dfs.PageBytes }

const nameFormat = "%016x-%016x"

func (n name) String() string { return fmt.Sprintf(nameFormat, n.life, uint64(n.chunk)) }

func parseName(text string) (n name, ok bool) {
	_, err := fmt.Sscanf(text, nameFormat, &n.life, (*uint64)(&n.chunk))
	return n, err == nil && n.String() == text
}

// place returns the number of the page at an offset of the payload, and where the file has it. With k data fragments, a
// payload is up to k times as long as the record's space in a fragment.
func (r Record) place(off int) (page, at int64) {
	k := int64(r.Chunk.Layout().Data())
	page = (k*int64(r.At) + int64(off)) / dfs.PageBytes
	return page, r.name().pages()*sumBytes + page*dfs.PageBytes
}

// sums returns the table's part for some pages. A sum also covers the place, so that no page passes for another one.
func (r Record) sums(off int, data []byte) (table []byte) {
	page, _ := r.place(off)
	key := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(make([]byte, 0, 24), r.Life), uint64(r.Chunk))
	for i, crc := range dfs.PageCRCs(nil, data) {
		crc += dfs.CRC(binary.LittleEndian.AppendUint64(key, uint64(page)+uint64(i)))
		table = binary.LittleEndian.AppendUint32(table, max(crc, 1))
	}
	return table
}

// files reads and writes the files of a folder.
type files struct {
	fs       disk.FS
	dir      string
	buffered atomic.Bool // the file system refuses O_DIRECT
}

func (f *files) path(n name) string { return path.Join(f.dir, n.String()) }

// table returns the sums of some pages; nil if one is absent.
func (f *files) table(n name, r pageRange) ([]byte, error) {
	table := make([]byte, (r.end-r.first)*sumBytes)
	if err := f.readAt(n, os.O_RDONLY, table, r.first*sumBytes); err != nil {
		return nil, faultOf(err)
	}
	for sum := range slices.Chunk(table, sumBytes) {
		if binary.LittleEndian.Uint32(sum) == 0 {
			return nil, nil
		}
	}
	return table, nil
}

// faultOf returns nil for the errors of a file that is just coming or going.
func faultOf(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// read returns whole pages of a payload; nil if one is absent.
func (f *files) read(r Record, from, to int) ([]byte, error) {
	table, err := f.table(r.name(), r.pageRange(from, to))
	if table == nil {
		return nil, err
	}
	_, at := r.place(from)
	data := rpc.Alloc(dfs.Pages(to-from) * dfs.PageBytes)
	err = f.readPages(r, data, at)
	if data = data[:to-from]; err == nil && string(r.sums(from, data)) == string(table) {
		return data, nil
	}
	if rpc.Free(data); err != nil {
		return nil, faultOf(err)
	}
	if table, err = f.table(r.name(), r.pageRange(from, to)); table != nil { // else it was evicted meanwhile
		err = fmt.Errorf("%s has a damaged page", f.path(r.name()))
	}
	return nil, err
}

// readPages passes by the kernel's cache, which has the same bytes as pages of the mount.
func (f *files) readPages(r Record, p []byte, at int64) error {
	if !f.buffered.Load() {
		if err := f.readAt(r.name(), os.O_RDONLY|syscall.O_DIRECT, p, at); !errors.Is(err, syscall.EINVAL) {
			return err
		}
	}
	err := f.readAt(r.name(), os.O_RDONLY, p, at)
	if err == nil {
		f.buffered.Store(true)
	}
	return err
}

func (f *files) readAt(n name, flag int, p []byte, at int64) error {
	file, err := f.fs.OpenFile(f.path(n), flag)
	if err != nil {
		return err
	}
	defer file.Close()
	if n, err := file.ReadAt(p, at); n < len(p) {
		return err
	}
	return nil
}

// write writes pages, and then their sums.
func (f *files) write(x fill) error {
	if lo, hi := x.Pages(x.off, x.off+len(x.data)); lo != x.off || hi != x.off+len(x.data) {
		return fmt.Errorf("%d bytes at %d are no whole pages", len(x.data), x.off)
	}
	file, err := f.fs.OpenFile(f.path(x.name()), os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	page, at := x.place(x.off)
	if err = file.WriteDirect(at, x.data[:dfs.Pages(len(x.data))*dfs.PageBytes]); err == nil {
		_, err = file.WriteAt(x.sums(x.off, x.data), page*sumBytes)
	}
	return cmp.Or(err, file.Close())
}

// remove removes the file of a chunk, and its pin.
func (f *files) remove(n name) error {
	for _, file := range []string{f.path(n) + pinSuffix, f.path(n)} {
		if err := f.fs.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
