package ingest

import (
	"bytes"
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
// or damaged slot only makes the next job compare that file. It also knows which folder is the copy of which.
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

func newManifest(dir string, cluster dfs.ClusterID) *manifest {
	return &manifest{dir: filepath.Join(dir, fmt.Sprint(cluster)), segments: map[dfs.Ino]*os.File{}}
}

func (m *manifest) create() error {
	if err := os.MkdirAll(m.dir, 0o700); err != nil {
		return fmt.Errorf("%w: name another folder with --manifest", err)
	}
	return nil
}

// kinship is what a folder of the target has to do with one of the source.
type kinship int

const (
	unknown   kinship = iota
	same              // it is that folder, or its copy
	another           // it is the copy of another folder of the same source
	nameless          // it is a copy from a source that does not tell its folders apart
	unmounted         // it is the copy of a file system that was mounted on that folder
)

// folderSlots is where the slots of folders begin. The usual slot of a top says whether a restore owes it the settings.
const folderSlots = 1 << 62

// slotOfFolder has a half for the source, and one for the folder in it: the identities of two sources cannot be compared.
func slotOfFolder(source, identity string, a *dfs.Attr) []byte {
	first, second := sha256.Sum256(fmt.Appendln(nil, a.Ino, source)), sha256.Sum256([]byte(identity))
	return append(first[:slotBytes/2], second[:slotBytes/2]...)
}

func (m *manifest) kinship(source, identity string, a *dfs.Attr) kinship {
	slot, want := make([]byte, slotBytes), slotOfFolder(source, identity, a)
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.accessLocked(folderSlots+a.Ino, 0, (*os.File).ReadAt, slot) != nil || !bytes.HasPrefix(slot, want[:slotBytes/2]):
		return unknown
	case identity == "":
		return nameless
	case bytes.Equal(slot, want):
		return same
	}
	return another
}

func (m *manifest) addFolder(source, identity string, a *dfs.Attr) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.err = cmp.Or(m.err, m.accessLocked(folderSlots+a.Ino, os.O_CREATE, (*os.File).WriteAt, slotOfFolder(source, identity, a)))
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
