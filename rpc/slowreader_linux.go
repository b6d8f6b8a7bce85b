package rpc

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// slowReaderTimeout is above the longest time for which a client waits for the answer to an append.
const slowReaderTimeout = 40 * time.Second

// allowSlowReader is for a connection whose other end slows the sender down by not reading. TCP_USER_TIMEOUT would take that
// for a dead machine. So the kernel gets a longer one, and a timer ends the connection if bytes on their way stay
// unacknowledged for a while, although the other end has room for them. The timer ends with the connection.
func allowSlowReader(conn net.Conn, silence time.Duration) {
	if s, is := conn.(*sealed); is {
		conn = s.under.Conn
	}
	tcp, is := conn.(*net.TCPConn)
	if !is {
		return
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return
	}
	userTimeout(tcp, slowReaderTimeout)
	const looks = 4
	var look func(acked uint64, stuck int)
	look = func(acked uint64, stuck int) {
		var info *unix.TCPInfo
		var err error
		if raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }) != nil || err != nil {
			return
		}
		if stuck++; info.Unacked == 0 || info.Snd_wnd == 0 || info.Bytes_acked != acked {
			stuck = 0
		}
		if stuck == looks {
			_ = tcp.SetLinger(0) // as with the kernel's timeout, the bytes must not arrive later
			tcp.Close()
			return
		}
		time.AfterFunc(silence/looks, func() { look(info.Bytes_acked, stuck) })
	}
	look(0, 0)
}
