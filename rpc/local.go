package rpc

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"dfs"
)

// Between programs on one machine, encryption would cost a good part of the processor. There a daemon also listens on
// an abstract Unix socket, which is named after its address, and which only this network namespace has. Both ends prove
// their identities by a TLS handshake on it. After that the bytes travel in clear text, because no other process can read
// them.
//
// The server sends the first byte after the handshake. So neither end reads clear text as a part of the handshake.
const goAhead = '!'

func localName(addr string) string { return "@dfs/" + addr }

// localAddrs returns the addresses of the daemons on this machine, as far as its network namespace shows them.
func localAddrs() (list []string) {
	text, err := os.ReadFile("/proc/net/unix")
	if err != nil {
		return nil // not Linux
	}
	for line := range strings.Lines(string(text)) {
		if _, addr, ok := strings.Cut(strings.TrimSpace(line), localName("")); ok && !slices.Contains(list, addr) && len(list) < localMax {
			list = append(list, addr)
		}
	}
	return list
}

const localMax = 64

// listenLocal opens the socket of a daemon with an address.
func listenLocal(addr string) (net.Listener, error) {
	return net.ListenUnix("unix", &net.UnixAddr{Name: localName(addr), Net: "unix"})
}

// errNotLocal says that no daemon with that address listens on this machine.
var errNotLocal = errors.New("not on this machine")

// localTimeout bounds the connection to a socket whose owner may be anybody. Then the client uses the network.
const localTimeout = 300 * time.Millisecond

// dialLocal connects to a daemon on this machine. Any user can open a socket with the name of a daemon that is elsewhere.
// It fails with errNotLocal then too.
func dialLocal(ctx context.Context, addr string, cfg *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, localTimeout)
	defer cancel()
	var d net.Dialer
	conn, err := d.DialContext(ctx, "unix", localName(addr))
	if err != nil {
		return nil, errNotLocal
	}
	if owner, known := ownerOf(conn); known && owner != 0 && owner != os.Geteuid() {
		// This user could pass the handshake on to the daemon, and then read the clear text.
		conn.Close()
		return nil, fmt.Errorf("%w: the socket belongs to user %d", errNotLocal, owner)
	}
	widen(conn)
	conn, err = meetLocal(ctx, conn, cfg)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNotLocal, err)
	}
	return conn, nil
}

// meetLocal is the client's side of the handshake on a Unix socket.
func meetLocal(ctx context.Context, conn net.Conn, cfg *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	err := tls.Client(conn, cfg).HandshakeContext(ctx)
	if err == nil {
		b := make([]byte, 1)
		if _, err = conn.Read(b); err == nil && b[0] != goAhead {
			err = errors.New("it does not go on in clear text")
		}
	}
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("TLS on this machine: %w", err)
	}
	return conn, nil
}

// isLocal reports whether a connection came through a Unix socket.
func isLocal(conn net.Conn) bool { return conn.LocalAddr().Network() == "unix" }

// greetLocal is the server's side of meetLocal.
func (s *Server) greetLocal(conn net.Conn) (callerInfo, error) {
	in := &patient{Conn: conn, turns: s.turns}
	c := tls.Server(in, s.ring.Server())
	if err := in.handshake(c); err != nil {
		return callerInfo{}, err
	}
	_, err := conn.Write([]byte{goAhead})
	return s.callerOf(c), err
}

// widen lets a Unix socket take a whole record, so that its ends do not wake each other five times for it. Unlike
// TCP, the kernel does not do that by itself.
func widen(conn net.Conn) {
	if c, ok := conn.(*net.UnixConn); ok {
		_ = c.SetWriteBuffer(dfs.RecordBytes) // the kernel doubles it, up to its own limit
	}
}
