// Package madeup is a disk with any number of sealed fragment files, which take no memory. Tests of size give it to a
// real chunk store. The files have a header and no records, and cannot be changed.
package madeup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"dfs"
	"dfs/chunk/record"
	"dfs/internal/disk"
)

// End is where each fragment is sealed.
const End = dfs.ChunkBytes

// shards is the number of folders for fragments in a data folder.
const shards = 256

// Chunk returns the chunk of the i-th file, from 0.
func Chunk(i int) dfs.ChunkID { return dfs.MakeChunkID(dfs.DefaultLayout, uint64(i+1)) }

// FS adds the files to another disk.
type FS struct {
	disk.FS
	dirs  []string
	files int
	opens atomic.Int64
}

// New returns a disk with so many files, which are spread over the data folders.
func New(under disk.FS, dirs []string, files int) *FS {
	return &FS{FS: under, dirs: dirs, files: files}
}

// Opens returns how often one of the files was opened.
func (fs *FS) Opens() int64 { return fs.opens.Load() }

// dirOf returns the data folder of a sequence number, or an empty string if it has no file.
func (fs *FS) dirOf(seq uint64) string {
	if seq == 0 || seq > uint64(fs.files) {
		return ""
	}
	return fs.dirs[seq/shards%uint64(len(fs.dirs))]
}

// ReadDir implements disk.FS.
func (fs *FS) ReadDir(name string) ([]disk.Entry, error) {
	list, err := fs.FS.ReadDir(name)
	dir, shard, _ := strings.Cut(name, "/chunks/")
	first, other := strconv.ParseUint(shard, 16, 8)
	if err != nil || other != nil {
		return list, err
	}
	for seq := first; seq <= uint64(fs.files); seq += shards {
		if fs.dirOf(seq) == dir {
			list = append(list, disk.Entry{Name: fmt.Sprintf("%s.0", Chunk(int(seq)-1))})
		}
	}
	slices.SortFunc(list, func(a, b disk.Entry) int { return strings.Compare(a.Name, b.Name) })
	return list, nil
}

// OpenFile implements disk.FS.
func (fs *FS) OpenFile(name string, flag int) (disk.File, error) {
	n, err := strconv.ParseUint(strings.TrimSuffix(path.Base(name), ".0"), 16, 64)
	if id := dfs.ChunkID(n); err == nil && fs.dirOf(id.Seq()) != "" {
		fs.opens.Add(1)
		return file{id: id}, nil
	}
	return fs.FS.OpenFile(name, flag)
}

// file has the methods that reads need.
type file struct {
	disk.File
	id dfs.ChunkID
}

func (file) Size() (int64, error) { return End, nil }
func (file) Close() error         { return nil }

// ReadAt reads the header block of docs/formats.md.
func (f file) ReadAt(p []byte, off int64) (int, error) {
	if off != 0 || len(p) < dfs.PageBytes {
		return 0, io.EOF
	}
	writeHeader(p, f.id, End)
	return len(p), nil
}

// Write puts such a file into a real data folder. A hole follows its header.
func Write(dir string, id dfs.ChunkID, end uint32) error {
	name, p := fmt.Sprintf("%s/chunks/%02x/%s.0", dir, id.Seq()%shards, id), make([]byte, dfs.PageBytes)
	writeHeader(p, id, end)
	return errors.Join(os.MkdirAll(path.Dir(name), 0o700), os.WriteFile(name, p, 0o600), os.Truncate(name, int64(end)))
}

func writeHeader(p []byte, id dfs.ChunkID, end uint32) {
	clear(p)
	header, seal := p[:64], p[512:544]
	copy(header, "dfschunk\x01")
	copy(seal, "dfs-seal\x01")
	binary.LittleEndian.PutUint32(seal[12:], end)
	for _, b := range [][]byte{header, seal} {
		binary.LittleEndian.PutUint64(b[16:], uint64(id))
		record.Sign(b)
	}
}
