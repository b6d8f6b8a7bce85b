package fuse

import (
	"maps"
	"slices"
	"time"
)

// endWrite notes another request of a thread about the file. A recall then needs no probe.
func (h *fileHandle) endWrite(thread uint32) {
	if h.calls.EndBy(thread) {
		h.EndWrite()
	}
}

// finishWrites lets the calls that write end, and no further one begin. An older leader passes no leases on to the next
// process, and another mount would write between the parts of a call.
func (fs *fileSystem) finishWrites(patience time.Duration) {
	fs.yielding.Store(true)
	fs.mu.RLock()
	handles := slices.Collect(maps.Values(fs.files))
	fs.mu.RUnlock()
	for end := time.Now().Add(patience); len(handles) > 0 && time.Now().Before(end); {
		handles = slices.DeleteFunc(handles, func(h *fileHandle) bool { return !h.calls.GoesOn() })
	}
}
