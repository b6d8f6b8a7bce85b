package device

import (
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// dozeAfter is the time without a request after which the readers of a mount give up their threads.
const dozeAfter = 250 * time.Millisecond

// lookIdle makes the readers doze if no request has come since its last call.
func (s *Readers) lookIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.over:
	case s.idleSeen != s.taken:
		s.idleSeen = s.taken
		s.idle.Reset(dozeAfter)
	default:
		s.dozing = true
		callBack(s.FD)
	}
}

// callBack makes all reads of a connection fail with EAGAIN while there is no request, also those that wait already.
// After a signal the kernel begins such a read again, and sees the flag. Go's runtime sends SIGURG itself at any time.
func callBack(device int) {
	_ = unix.SetNonblock(device, true)
	threads, _ := os.ReadDir("/proc/self/task")
	for _, t := range threads {
		if id, err := strconv.Atoi(t.Name()); err == nil {
			_ = unix.Tgkill(os.Getpid(), id, unix.SIGURG)
		}
	}
}

// doze is for a reader that has found no request. It reports whether that reader shall read again. The last one first waits
// for a request, without a thread.
func (s *Readers) doze() (again bool) {
	s.mu.Lock()
	if s.over || s.reading > 1 {
		s.reading--
		s.mu.Unlock()
		return false
	}
	// Go's poller has the connection only meanwhile: else each request would wake it.
	fd, err := unix.FcntlInt(uintptr(s.FD), unix.F_DUPFD_CLOEXEC, 0)
	if err == nil {
		s.polled = os.NewFile(uintptr(fd), "/dev/fuse")
	}
	polled := s.polled
	s.mu.Unlock()
	if err == nil {
		if s.Inbox != nil {
			s.Inbox.trim()
		}
		awaitReadable(polled)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.polled = nil; s.over {
		s.reading--
		return false
	}
	s.wakeLocked()
	return true
}

// wakeLocked makes reads wait for a request again.
//
// +checklocks:s.mu
func (s *Readers) wakeLocked() {
	s.dozing = false
	_ = unix.SetNonblock(s.FD, false)
	if s.idle != nil {
		s.idleSeen = s.taken
		s.idle.Reset(dozeAfter)
	}
}

// awaitReadable waits until a connection has a request or has ended, or until its deadline. It closes f.
func awaitReadable(f *os.File) {
	defer f.Close()
	if conn, err := f.SyscallConn(); err == nil {
		_ = conn.Read(func(fd uintptr) bool {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
			return n > 0 || err != nil
		})
	}
}
