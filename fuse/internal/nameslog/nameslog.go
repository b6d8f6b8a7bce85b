// Package nameslog tells the next process of a mount which names the kernel has cached.
package nameslog

import (
	"encoding/binary"
	"os"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"dfs"
	"dfs/fuse/internal/replywatch"
)

// Log is the names that the kernel may use without a request, for the next process of the
// mount. That process expires them before another client changes their folders. The log is a ring
// in memory that the supervisor keeps. A name is in it from before the kernel gets it until the
// kernel has forgotten it.
//
// A record is the time until which the kernel may use the name (8 bytes, by Config.Clock of the
// client), the folder (8), the length of the name (2), and the name. If a process dies while it
// writes one, the end of the log stays where it was.
type Log struct {
	File *os.File
	Mem  []byte
	mu   sync.Mutex
}

// Bytes is the size of Log.Mem.
const Bytes = 4 << 20

const (
	namesHead   = 64 // bytes; the rest is the ring
	namesStart  = 0  // word: bytes ever dropped from the ring
	namesEnd    = 8  // word: bytes ever written
	namesRecord = 8 + 8 + 2
)

func (n *Log) word(off int) *atomic.Uint64 { return (*atomic.Uint64)(unsafe.Pointer(&n.Mem[off])) }

// ring copies between b and the ring, from a place on.
func (n *Log) ring(place uint64, b []byte, write bool) {
	for len(b) > 0 {
		at := n.Mem[namesHead+place%(Bytes-namesHead):]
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
func (n *Log) record(place uint64) (until int64, folder dfs.Ino, length int) {
	var b [namesRecord]byte
	n.ring(place, b[:], false)
	return int64(binary.NativeEndian.Uint64(b[:])), dfs.Ino(binary.NativeEndian.Uint64(b[8:])), int(binary.NativeEndian.Uint16(b[16:]))
}

// reserved is the part of the ring that only urgent names get.
const reserved = Bytes / 8

// Add notes a name. It reports false if there is no room, because the kernel still has the oldest names. The name of a folder is
// urgent: without it, each path through the folder costs one more request.
func (n *Log) Add(now int64, valid time.Duration, folder dfs.Ino, name string, urgent bool) bool {
	until := now + int64(valid+replywatch.Late)
	n.mu.Lock()
	defer n.mu.Unlock()
	start, end := n.word(namesStart).Load(), n.word(namesEnd).Load()
	need := uint64(namesRecord + len(name))
	room := uint64(Bytes - namesHead)
	if !urgent {
		room -= reserved
	}
	for end-start+need > room {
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

// All returns the names that the kernel may have, by folder.
func (n *Log) All(now int64) map[dfs.Ino][]string {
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
