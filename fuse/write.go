package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// Write passes bytes to the client, which copies them before it returns: data is go-fuse's buffer,
// and the next request uses it again.
func (fs *fileSystem) Write(cancel <-chan struct{}, input *gofuse.WriteIn, data []byte) (written uint32, status gofuse.Status) {
	r := fs.begin(opWrite, cancel, &input.InHeader)
	defer r.end(&status)
	h := fs.file(input.Fh)
	if h == nil {
		return 0, gofuse.EBADF
	}
	if input.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0 {
		if err := fs.killSuid(r, &input.InHeader, h); err != nil {
			return 0, r.status(err)
		}
	}
	var n int
	var err error
	if input.WriteFlags&gofuse.WRITE_CACHE != 0 {
		n, err = h.WriteMapped(r, data, int64(input.Offset))
	} else {
		n, err = h.WritePart(r, data, int64(input.Offset), h.goesOn(input))
	}
	if n > 0 {
		r.facts.Written = n
		fs.markDirty(h)
		return uint32(n), gofuse.OK // a short write: the next write reports the error
	}
	return 0, r.status(err)
}

// writing is the progress of a write(2) that the kernel has cut in parts.
type writing struct {
	call   string // as /proc shows it
	left   uint64 // bytes to come
	unseen uint32 // a thread whose call this process may not see; more parts may come
}

// goesOn finds out whether this is a part of a write(2), but not the last. No request says so. But
// the calling thread stays in the call, and /proc shows its arguments. The returned function
// reports whether it is still in the call; nil: this is the last part.
func (h *fileHandle) goesOn(in *gofuse.WriteIn) func() bool {
	h.writingMu.Lock()
	defer h.writingMu.Unlock()
	last := h.writing
	h.writing = writing{}
	// The kernel cuts where a request is full, and behind a first page that is not written wholly.
	page := uint64(os.Getpagesize())
	begin, end := in.Offset%page, (in.Offset+uint64(in.Size))%page
	cut := begin+uint64(in.Size) == writeBytes || begin != 0 && end == 0
	if in.Pid == 0 || in.WriteFlags&gofuse.WRITE_CACHE != 0 || !cut && last.left == 0 && last.unseen != in.Pid {
		return nil
	}
	call, bytes, err := writeCall(in.Pid)
	if err != nil {
		// Seeing the calls of other users' programs needs a right (ptrace) that mounts of ordinary
		// users and in containers do not have.
		if cut {
			h.writing.unseen = in.Pid
		}
		return mayGoOn(in.Pid)
	}
	if last.call == call {
		bytes = last.left
	}
	if bytes <= uint64(in.Size) {
		return nil
	}
	h.writing = writing{call: call, left: bytes - uint64(in.Size)}
	thread := in.Pid // the request is used again before the function is called
	return func() bool {
		now, err := systemCallOf(thread)
		return err == nil && (string(now) == call || isRunning(now))
	}
}

// Bounds of the wait until a thread sleeps.
const (
	asleepIn   = 20 * time.Millisecond
	asleepPoll = 20 * time.Microsecond
)

// nap gives the processor to another thread for a moment. time.Sleep would take a millisecond in an idle process.
func nap(d time.Duration) {
	t := unix.NsecToTimespec(int64(d))
	_ = unix.Nanosleep(&t, nil) // a signal only shortens it
}

// systemCallOf reads /proc/PID/syscall. os.ReadFile would take three times as many system calls, for each unaligned write.
func systemCallOf(thread uint32) ([]byte, error) {
	fd, err := unix.Open(fmt.Sprintf("/proc/%d/syscall", thread), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	text := make([]byte, 256) // a number and eight registers
	n, err := unix.Read(fd, text)
	return text[:max(n, 0)], err
}

// isRunning reports whether the kernel shows only that a thread runs or is ready.
func isRunning(call []byte) bool { return strings.HasPrefix(string(call), "running") }

// writeCall returns the call that a thread is in. bytes is how many it writes, 0 if it is no
// write(2) or pwrite(2).
func writeCall(thread uint32) (call string, bytes uint64, err error) {
	var text []byte
	for end := time.Now().Add(asleepIn); ; nap(asleepPoll) {
		if text, err = systemCallOf(thread); err != nil {
			return "", 0, err
		}
		// The thread is about to wait for the reply. Before it does, the kernel does not show its
		// call.
		if !isRunning(text) || time.Now().After(end) {
			break
		}
	}
	var number int
	var fd, buffer uint64
	if n, _ := fmt.Sscanf(string(text), "%d 0x%x 0x%x 0x%x", &number, &fd, &buffer, &bytes); n != 4 || number != unix.SYS_WRITE && number != unix.SYS_PWRITE64 {
		return "", 0, nil
	}
	return string(text), bytes, nil
}

// threadState is what every user may see of a thread.
type threadState struct {
	state byte          // R runs or is ready, S sleeps, D waits for a disk
	cpu   time.Duration // time on a processor
	runs  uint64        // how often it has begun to run; 0: the kernel does not count
}

func threadStateOf(thread uint32) (a threadState, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", thread))
	if err != nil {
		return threadState{}, err
	}
	if i := bytes.LastIndexByte(stat, ')'); i >= 0 && i+2 < len(stat) { // the name before may have any character
		a.state = stat[i+2]
	}
	if sched, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", thread)); err == nil {
		var waited uint64
		_, _ = fmt.Sscan(string(sched), &a.cpu, &waited, &a.runs)
	}
	return a, nil
}

// Bounds of mayGoOn.
const (
	partCPU    = 20 * time.Millisecond // more than a thread needs to send the next part
	partAsleep = 100                   // checks that find it asleep before the write counts as done
)

// mayGoOn returns a function that reports whether a thread may be about to send the next part of a
// write(2) that this process may not see. It is not if it has run for too long without that, or
// sleeps. But it also sleeps if it has sent the part, and this process has not read it yet. So
// mayGoOn counts checks instead of time: on a busy machine both take longer.
func mayGoOn(thread uint32) func() bool {
	before, hidden := threadStateOf(thread)
	looks := 0
	return func() bool {
		now, err := threadStateOf(thread)
		switch {
		case hidden == nil && errors.Is(err, os.ErrNotExist):
			return false // it has ended
		case now.runs == before.runs && now.runs > 0:
			return true // it has not seen the reply yet
		case now.cpu-before.cpu > partCPU:
			return false
		case now.runs > 0 && (now.state == 'R' || now.state == 'D'):
			return true
		}
		looks++
		return looks < partAsleep
	}
}
