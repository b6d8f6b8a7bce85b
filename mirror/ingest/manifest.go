package ingest

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"dfs"
)

// manifest knows which files of a cluster were found equal to which version of a source. It is an array on a local disk, with a
// hash of both versions for each inode number. So it needs no memory, and all jobs can share it. It needs no sync either: a lost
// or damaged slot only makes the next job compare that file.
type manifest struct {
	dir string

	mu       sync.Mutex // held during I/O, which the page cache serves
	segments map[dfs.Ino]*os.File
	err      error // of the first failed write
}

const (
	slotBytes    = 16
	segmentSlots = 1 << 20
	segmentsOpen = 64
)

func openManifest(dir string, cluster dfs.ClusterID, readOnly bool) (*manifest, error) {
	m := &manifest{dir: filepath.Join(dir, fmt.Sprint(cluster)), segments: map[dfs.Ino]*os.File{}}
	if !readOnly {
		if err := os.MkdirAll(m.dir, 0o700); err != nil {
			return nil, fmt.Errorf("%w: name another folder with --manifest", err)
		}
	}
	return m, nil
}

// slotOf includes the mtime, because Written counts again after a restore of the metadata.
func slotOf(version string, a *dfs.Attr) [slotBytes]byte {
	b := make([]byte, 0, 128)
	for _, n := range [...]uint64{uint64(a.Ino), a.Written, a.Size, uint64(a.Mtime.Sec), uint64(a.Mtime.Nsec)} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	sum := sha256.Sum256(append(b, version...))
	return [slotBytes]byte(sum[:])
}

func (m *manifest) has(version string, a *dfs.Attr) bool {
	if version == "" || !a.IsFile() {
		return false
	}
	var slot [slotBytes]byte
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.accessLocked(a.Ino, 0, (*os.File).ReadAt, slot[:]) == nil && slot == slotOf(version, a)
}

func (m *manifest) add(version string, a *dfs.Attr) {
	if version == "" || !a.IsFile() {
		return
	}
	slot := slotOf(version, a)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.err = cmp.Or(m.err, m.accessLocked(a.Ino, os.O_CREATE, (*os.File).WriteAt, slot[:]))
}

func (m *manifest) accessLocked(ino dfs.Ino, flags int, call func(*os.File, []byte, int64) (int, error), slot []byte) (err error) {
	f := m.segments[ino/segmentSlots]
	if f == nil {
		if f, err = os.OpenFile(filepath.Join(m.dir, fmt.Sprint(uint64(ino/segmentSlots))), os.O_RDWR|flags, 0o600); err != nil {
			return err
		}
		if len(m.segments) == segmentsOpen {
			_ = m.close() // the last one returns the error too
		}
		m.segments[ino/segmentSlots] = f
	}
	_, err = call(f, slot, int64(ino%segmentSlots)*slotBytes)
	return err
}

func (m *manifest) close() error {
	for _, f := range m.segments {
		m.err = cmp.Or(m.err, f.Close())
	}
	clear(m.segments)
	return m.err
}
