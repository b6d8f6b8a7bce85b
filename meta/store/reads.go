package store

import (
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"dfs/internal/disk"
)

// LongestRead is disk.Watch.Longest for the reads of tables. A disk with a bad area can hang on those, and still take writes.
func (s *Store) LongestRead(now time.Time) (op disk.Op, name string, d time.Duration) {
	return s.reads.Longest(now)
}

// measuredFS notes Pebble's reads.
type measuredFS struct {
	vfs.FS
	watch *disk.Watch
}

func (m measuredFS) Unwrap() vfs.FS { return m.FS }

func (m measuredFS) Open(name string, opts ...vfs.OpenOption) (f vfs.File, err error) {
	if m.watch.Measure(disk.OpOpen, name, func() { f, err = m.FS.Open(name, opts...) }); err != nil {
		return nil, err
	}
	return &measuredFile{f, name, m.watch}, nil
}

type measuredFile struct {
	vfs.File
	name  string
	watch *disk.Watch
}

func (f *measuredFile) ReadAt(p []byte, off int64) (n int, err error) {
	f.watch.Measure(disk.OpRead, f.name, func() { n, err = f.File.ReadAt(p, off) })
	return n, err
}
