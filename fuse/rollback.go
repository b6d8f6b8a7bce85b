package fuse

import (
	"bytes"
	"fmt"
	"maps"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// rollbacks keeps the kernel from truncating a file after a direct write has failed.
//
// The kernel then sets the size that it knew before the write (fs/fuse/file.c, fuse_direct_IO). That would cut off all that
// other mounts have appended since. Its request looks like ftruncate(2). So the mount refuses the thread's next truncation
// through that open file, unless /proc shows that the program has asked for it. The kernel ignores the refusal.
//
// A write can also fail before the kernel sends it, with EFAULT. Only /proc shows that.
type rollbacks struct {
	mu sync.Mutex
	of map[uint32]time.Time // when a write of a thread failed
}

// rollbackWithin is how long the kernel may take, while the other parts of the write wait for the cluster.
const rollbackWithin = 10 * time.Minute

// expect notes that a direct write of a thread is not written wholly.
func (r *rollbacks) expect(thread uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.of, func(_ uint32, at time.Time) bool { return time.Since(at) > rollbackWithin })
	if r.of == nil {
		r.of = map[uint32]time.Time{}
	}
	r.of[thread] = time.Now()
}

// refuses reports whether a thread's truncation may be the kernel's.
func (r *rollbacks) refuses(thread uint32) bool {
	r.mu.Lock()
	at, failed := r.of[thread]
	delete(r.of, thread)
	r.mu.Unlock()
	switch callOf(thread) {
	case unix.SYS_FTRUNCATE:
		return false
	case unix.SYS_WRITE, unix.SYS_PWRITE64, unix.SYS_WRITEV, unix.SYS_PWRITEV, unix.SYS_PWRITEV2, unix.SYS_IO_SUBMIT:
		return true
	}
	return failed && time.Since(at) < rollbackWithin
}

// Bounds of the wait until a thread sleeps. Before, /proc does not show its call.
const (
	asleepIn   = 20 * time.Millisecond
	asleepPoll = 20 * time.Microsecond
)

// callOf returns the number of the system call in which a thread waits for a reply, or -1.
func callOf(thread uint32) (number int) {
	call, err := readProc(thread, "syscall")
	for end := time.Now().Add(asleepIn); bytes.HasPrefix(call, []byte("running")) && time.Now().Before(end); {
		pause := unix.NsecToTimespec(int64(asleepPoll))
		_ = unix.Nanosleep(&pause, nil) // time.Sleep would take a millisecond in an idle process
		call, err = readProc(thread, "syscall")
	}
	if err != nil || bytes.HasSuffix(call, []byte(" 0x0 0x0\n")) { // a worker of io_uring has no stack, and shows the call that made it
		return -1
	}
	if _, err := fmt.Sscan(string(call), &number); err != nil {
		return -1
	}
	return number
}
