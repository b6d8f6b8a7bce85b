package rpc

import (
	"io"
	"net"
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// userTimeout limits how long the other machine may be silent. A kernel without this option relies on
// keepalives.
func userTimeout(conn *net.TCPConn, silence time.Duration) {
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(silence.Milliseconds()))
		})
	}
}

// A reader waits for its next message in a system call of its own, for attentionRounds times attention.
// After that it waits as Go does.
const (
	attention       = 8 * time.Millisecond
	attentionRounds = 3 // less than the time between two heartbeats, so that idle readers sleep
)

// attending counts the readers in this process that wait so. Only one may, because it occupies one of
// Go's processors. It is package state because the processors belong to the whole process.
var attending atomic.Int32

// attentive returns a reader for a connection on which the next message is likely to come soon. While all
// goroutines wait, Go lets all threads sleep. For the next message it wakes several: one polls the
// network, one is the monitor, one looks for more work. That costs more than a small call. A thread that
// waits in a system call is woken alone, and goes on at once.
func attentive(conn net.Conn) io.Reader {
	socket, ok := socketOf(conn)
	if !ok {
		return conn
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return conn
	}
	return &attentiveReader{raw: raw}
}

// socketOf returns the socket that a connection is, if no layer is above it.
func socketOf(conn net.Conn) (socket syscall.Conn, ok bool) {
	switch c := conn.(type) {
	case *net.TCPConn:
		return c, true
	case *net.UnixConn:
		return c, true
	}
	return nil, false
}

// ownerOf returns the process at the other end of a Unix socket.
func ownerOf(conn net.Conn) (owner process, known bool) {
	socket, ok := socketOf(conn)
	if !ok {
		return process{}, false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return process{}, false
	}
	_ = raw.Control(func(fd uintptr) {
		if cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			owner, known = process{int(cred.Uid), int(cred.Pid)}, true
		}
	})
	return owner, known
}

type attentiveReader struct {
	raw     syscall.RawConn
	yielded time.Time
}

func (r *attentiveReader) Read(p []byte) (n int, err error) {
	first := true
	wait := r.raw.Read(func(fd uintptr) bool {
		n, err = readNow(int(fd), p)
		if err == unix.EAGAIN && first {
			first = false
			if r.await(int(fd)) {
				n, err = readNow(int(fd), p)
			}
		}
		return err != unix.EAGAIN
	})
	switch {
	case wait != nil:
		return 0, wait
	case err != nil:
		return 0, os.NewSyscallError("read", err)
	case n == 0 && len(p) > 0:
		return 0, io.EOF
	}
	return n, nil
}

// writeNow writes what the kernel takes at once. ok is false if this connection does not support it.
func writeNow(conn net.Conn, b []byte) (n int, ok bool, err error) {
	socket, ok := socketOf(conn)
	if !ok {
		return 0, false, nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, false, err
	}
	wait := raw.Write(func(fd uintptr) bool {
		for {
			if n, err = unix.Write(int(fd), b); err != unix.EINTR {
				return true
			}
		}
	})
	switch {
	case wait != nil:
		return 0, true, wait
	case err == unix.EAGAIN:
		err = nil
	case err != nil:
		err = os.NewSyscallError("write", err)
	}
	return max(n, 0), true, err
}

func readNow(fd int, p []byte) (int, error) {
	for {
		n, err := unix.Read(fd, p)
		if err != unix.EINTR {
			return max(n, 0), err
		}
	}
}

// await waits for data for a short time, if another processor is free.
func (r *attentiveReader) await(fd int) bool {
	defer attending.Add(-1)
	if attending.Add(1) > 1 || runtime.GOMAXPROCS(0) == 1 {
		return false
	}
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	for range attentionRounds {
		// Go takes the processor from a goroutine that does not yield for 10 ms, and wakes another thread
		// each time.
		if now := time.Now(); now.Sub(r.yielded) > attention/2 {
			r.yielded = now
			runtime.Gosched()
		}
		if n, err := unix.Poll(fds, int(attention.Milliseconds())); n > 0 || err != nil && err != unix.EINTR {
			return true
		}
	}
	return false
}
