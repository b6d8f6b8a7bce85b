package fuse

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/procfs"
	"dfs/internal/wait"
)

// writeCalls finds out when the system calls that write through one open file have ended. The kernel may cut a call
// at any byte, and no request says that more will come. The client must keep its lease until the last part.
//
// The kernel holds the inode's lock from the first part to the last. So a probe that has passed that lock proves that
// the calls of all earlier parts have ended. Probes are only made while a recall waits. This works for each kind of call,
// and for threads that the mount cannot see.
//
// A busy writer takes the lock again before a probe that waits. Its parts may then belong to the old call or a new one.
// They are served, which is always safe, and each gets its own probe. The kernel lets probes pass within milliseconds.
type writeCalls struct {
	probe  func()       // returns when the kernel has had the inode's lock
	closed *atomic.Bool // no further call may begin

	mu       sync.Mutex
	last     writePart // zero: an earlier process may have got a part
	parts    uint64    // how many have arrived
	ended    uint64    // so many of them are of calls that have ended
	probed   uint64    // parts when the newest probe began
	probes   int       // under way
	recalled time.Time // since when a recall waits for the end of a call; zero: none does
	skipped  bool      // a part got no probe, because too many were under way
	calls    uint64    // what procfs.WriteCalls said at the last part, plus 1; 0: unknown
	news     wait.News
}

// Bounds of probes.
const (
	probesMax  = 16               // of one open file; each blocks a thread
	probeGrace = time.Millisecond // for a probe that has passed the lock to say so

	starvedAfter = 2 * time.Second
	starvedGrace = 5 * time.Millisecond // probeGrace from then on
)

// errYields says that the next process of the mount is to serve a write.
var errYields = errors.New("another process is about to take the mount over")

// arrive counts a part. It reports whether the part may belong to the same call as the last one.
func (c *writeCalls) arrive(p writePart) (continues bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	continues = c.ended < c.parts && (c.last == writePart{} || p.thread == c.last.thread && (p.unordered || p.off == c.last.off+c.last.len))
	if continues && !c.recalled.IsZero() {
		continues = c.sameCallLocked(p.thread)
	}
	if !continues {
		c.endLocked()
		if c.closed.Load() {
			return false, errYields
		}
	}
	c.last = p
	c.parts++
	if !c.recalled.IsZero() {
		c.probeLocked()
	}
	return continues, nil
}

// inherit notes that a call may be under way whose first parts an earlier process has got.
func (c *writeCalls) inherit() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.parts = 1
}

// sameCallLocked reports whether a thread may still be in the call of its last part.
//
// +checklocks:c.mu
func (c *writeCalls) sameCallLocked(thread uint32) bool {
	// The count in /proc only shortens the wait of the recall.
	if calls, known := procfs.WriteCalls(thread); known && c.calls != calls+1 {
		first := c.calls == 0
		c.calls = calls + 1
		return first
	}
	return c.awaitEndLocked()
}

// goesOn is for a recall. It reports whether another part of the last call may come.
func (c *writeCalls) goesOn() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended == c.parts {
		return false
	}
	if c.recalled.IsZero() {
		c.recalled = time.Now()
	}
	c.probeLocked()
	return c.awaitEndLocked()
}

// awaitEndLocked waits a moment for the probes, and reports whether the last call may still go on.
//
// +checklocks:c.mu
func (c *writeCalls) awaitEndLocked() bool {
	grace, parts := probeGrace, c.parts
	if c.starvesLocked() {
		grace = starvedGrace
	}
	c.news.Until(&c.mu, grace, func() bool { return c.ended >= parts })
	return c.ended < c.parts
}

// probeLocked begins a probe for the last part, unless it has one.
//
// +checklocks:c.mu
func (c *writeCalls) probeLocked() {
	if c.probed == c.parts {
		return
	}
	if c.probes == probesMax {
		c.skipped = true
		return
	}
	c.probes++
	c.probed = c.parts
	parts := c.parts
	go func() { // ends when the call has ended, or with the mount
		c.probe()
		c.passed(parts)
	}()
}

// passed notes a probe that began after so many parts.
func (c *writeCalls) passed(parts uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.probes--
	c.ended = max(c.ended, parts)
	if c.ended == c.parts || c.starvesLocked() {
		c.endLocked()
	}
	c.news.Wake()
}

// starvesLocked reports whether calls with more parts than probes have followed each other for long. No probe proves the
// end of such a call, so its writer could keep the lease for ever. Any probe that passes then counts for all parts so far.
//
// +checklocks:c.mu
func (c *writeCalls) starvesLocked() bool { return c.skipped && time.Since(c.recalled) > starvedAfter }

// endBy notes that a thread does something else than write. It reports whether that ends the last call.
func (c *writeCalls) endBy(thread uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended == c.parts || thread == 0 || thread != c.last.thread {
		return false
	}
	c.endLocked()
	return true
}

// endLocked notes that the calls of all parts have ended.
//
// +checklocks:c.mu
func (c *writeCalls) endLocked() {
	c.ended, c.recalled, c.skipped, c.calls = c.parts, time.Time{}, false, 0
	c.news.Wake()
}

// endWrite notes another request of a thread about the file. A recall then needs no probe.
func (h *fileHandle) endWrite(thread uint32) {
	if h.calls.endBy(thread) {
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
		handles = slices.DeleteFunc(handles, func(h *fileHandle) bool { return !h.calls.goesOn() })
	}
}
