package fuse

import (
	"encoding/binary"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"dfs"
	"dfs/internal/takers"

	"golang.org/x/sys/unix"
)

// namesLog is the names that the kernel may use without a request, for the next process of the
// mount. That process expires them before another client changes their folders. The log is a ring
// in memory that the supervisor keeps. A name is in it from before the kernel gets it until the
// kernel has forgotten it.
//
// A record is the time until which the kernel may use the name (8 bytes, by Config.Clock of the
// client), the folder (8), the length of the name (2), and the name. If a process dies while it
// writes one, the end of the log stays where it was.
type namesLog struct {
	file *os.File
	mem  []byte
	mu   sync.Mutex
}

const (
	namesBytes  = 4 << 20
	namesHead   = 64 // bytes; the rest is the ring
	namesStart  = 0  // word: bytes ever dropped from the ring
	namesEnd    = 8  // word: bytes ever written
	namesRecord = 8 + 8 + 2
)

// NewNamesLog makes the memory for TakeoverState.KeepNames. The file must stay open as long as the
// mount exists.
func NewNamesLog() (*os.File, error) { return newMemory("names", namesBytes) }

// newMemory makes memory that processes share.
func newMemory(name string, size int64) (*os.File, error) {
	fd, err := unix.MemfdCreate("dfs-mount", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("memory for the mount's state: %w", err)
	}
	f := os.NewFile(uintptr(fd), name)
	if err := f.Truncate(size); err != nil {
		f.Close()
		return nil, fmt.Errorf("memory for the mount's state: %w", err)
	}
	return f, nil
}

// KeepNames makes the takeover state keep the names that the kernel has. f is from NewNamesLog.
func (t *TakeoverState) KeepNames(f *os.File) error {
	mem, err := unix.Mmap(int(f.Fd()), 0, namesBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("the mount's state: %w", err)
	}
	t.names = &namesLog{file: f, mem: mem}
	return nil
}

func (n *namesLog) word(off int) *atomic.Uint64 { return (*atomic.Uint64)(unsafe.Pointer(&n.mem[off])) }

// ring copies between b and the ring, from a place on.
func (n *namesLog) ring(place uint64, b []byte, write bool) {
	for len(b) > 0 {
		at := n.mem[namesHead+place%(namesBytes-namesHead):]
		done := 0
		if write {
			done = copy(at, b)
		} else {
			done = copy(b, at)
		}
		place, b = place+uint64(done), b[done:]
	}
}

// record reads the head of a record.
func (n *namesLog) record(place uint64) (until int64, folder dfs.Ino, length int) {
	var b [namesRecord]byte
	n.ring(place, b[:], false)
	return int64(binary.NativeEndian.Uint64(b[:])), dfs.Ino(binary.NativeEndian.Uint64(b[8:])), int(binary.NativeEndian.Uint16(b[16:]))
}

// add notes a name. It reports false if there is no room, because the kernel still has the oldest
// names.
func (n *namesLog) add(now int64, valid time.Duration, folder dfs.Ino, name string) bool {
	until := now + int64(valid+takers.Late)
	n.mu.Lock()
	defer n.mu.Unlock()
	start, end := n.word(namesStart).Load(), n.word(namesEnd).Load()
	need := uint64(namesRecord + len(name))
	for end-start+need > namesBytes-namesHead {
		old, _, length := n.record(start)
		if old > now {
			return false
		}
		start += uint64(namesRecord + length)
		n.word(namesStart).Store(start)
	}
	b := binary.NativeEndian.AppendUint64(make([]byte, 0, need), uint64(until))
	b = binary.NativeEndian.AppendUint64(b, uint64(folder))
	b = binary.NativeEndian.AppendUint16(b, uint16(len(name)))
	n.ring(end, append(b, name...), true)
	n.word(namesEnd).Store(end + need)
	return true
}

// all returns the names that the kernel may have, by folder.
func (n *namesLog) all(now int64) map[dfs.Ino][]string {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := map[dfs.Ino][]string{}
	for place, end := n.word(namesStart).Load(), n.word(namesEnd).Load(); place < end; {
		until, folder, length := n.record(place)
		if until > now {
			name := make([]byte, length)
			n.ring(place+namesRecord, name, false)
			out[folder] = append(out[folder], string(name))
		}
		place += uint64(namesRecord + length)
	}
	return out
}
