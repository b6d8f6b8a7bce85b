package device

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Stop lets no reader take another request. It waits a while for the replies to those that do not wait for another program.
func (s *Readers) Stop(patience time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.over {
		return
	}
	s.over, s.left = true, true
	if s.polled != nil {
		_ = s.polled.SetReadDeadline(time.Now())
	}
	callBack(s.FD)
	s.fewer.Until(&s.mu, patience, func() bool { return s.running == s.lingering })
}

// Linger tells that a handler may wait for any time, until it calls the result.
func (s *Readers) Linger() (done func()) {
	count := func(n int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.lingering += n
		s.fewer.Wake()
	}
	count(1)
	return func() { count(-1) }
}

// HasLeft reports whether the connection goes on without this process.
func (s *Readers) HasLeft() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.left
}

// GiveUp leaves the connection to the next process, before the first request.
func (s *Readers) GiveUp() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left = true
}

// Release replaces go-fuse's descriptor of the connection by one that holds nothing. go-fuse closes it when it is collected.
func (s *Readers) Release() {
	_ = unix.SetNonblock(s.FD, false)
	if null, err := unix.Open(os.DevNull, unix.O_RDWR|unix.O_CLOEXEC, 0); err == nil {
		_ = unix.Dup3(null, s.FD, unix.O_CLOEXEC)
		unix.Close(null)
	}
}
