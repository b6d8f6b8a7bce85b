package rpc

import (
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestSlowReaderIsNoDeadMachine(t *testing.T) {
	t.Parallel()
	const silence = 800 * time.Millisecond
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for dead, patience := range map[bool]time.Duration{false: 4 * silence, true: slowReaderTimeout / 2} {
		near, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer near.Close()
		far, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer far.Close()
		if raw, _ := far.(*net.TCPConn).SyscallConn(); dead { // the socket drops all packets
			dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
			_ = raw.Control(func(fd uintptr) {
				err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
			})
		}
		userTimeout(near.(*net.TCPConn), silence)
		allowSlowReader(near, silence)
		if err := errors.Join(err, near.SetWriteDeadline(time.Now().Add(patience))); err != nil {
			t.Fatal(err)
		}
		for b := make([]byte, 1<<20); err == nil; {
			_, err = near.Write(b)
		}
		if errors.Is(err, os.ErrDeadlineExceeded) == dead {
			t.Errorf("the other end is dead: %v, and the write ends with: %v", dead, err)
		}
	}
}
