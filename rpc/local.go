package rpc

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs"
	"dfs/auth"
)

// Between programs on one machine, encryption would cost a good part of the processor. There a daemon also listens on
// an abstract Unix socket, which is named after its address, and which only this network namespace has. Both ends prove
// their identities by a TLS handshake on it. After that the bytes travel in clear text, because no other process can read
// them.
//
// A handshake proves only who has sent the encrypted records. A process in between could pass them on, and then use the
// clear text. So:
//
//  1. The handshake has a protocol name of its own, which both ends refuse over TCP.
//  2. The server says within TLS which process it is.
//  3. The client compares that with the process that the kernel names as the other end, and agrees within TLS.
//  4. The server sends the first clear byte. So neither end reads clear text as a part of TLS.
const (
	localProtocol = "dfs-local"
	goAhead       = '!'
)

// process identifies a process of this machine, as this one sees it.
type process struct{ user, pid int }

func self() process { return process{os.Geteuid(), os.Getpid()} }

// overflowUser is what the kernel shows for each user that has no number in this namespace.
const overflowUser = 65534

// familiar reports whether the process can read the keys of this one anyway.
func (p process) familiar() bool {
	return p.user == 0 || p.user == os.Geteuid() && p.user != overflowUser
}

// claim returns what the process says about itself if it has the namespaces of this one. Numbers mean nothing without them.
func (p process) claim() [sha256.Size]byte {
	users, _ := os.Readlink("/proc/self/ns/user") // a kernel without such namespaces has no link
	pids, _ := os.Readlink("/proc/self/ns/pid")
	return sha256.Sum256(fmt.Appendf(nil, "%d %d %s %s", p.user, p.pid, users, pids))
}

// neighbours are the processes on this machine that have proved to be daemons of the cluster.
type neighbours struct {
	mu    sync.Mutex
	known []process // +checklocks:mu — the newest last
}

func (n *neighbours) add(p process) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !slices.Contains(n.known, p) {
		n.known = append(n.known[max(0, len(n.known)-localMax):], p)
	}
}

func (n *neighbours) has(p process) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Contains(n.known, p)
}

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
	ctx, cancel := context.WithTimeout(ctx, stepTime(ctx, localTimeout))
	defer cancel()
	var d net.Dialer
	conn, err := d.DialContext(ctx, "unix", localName(addr))
	if err != nil {
		return nil, errNotLocal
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
	ctx, cancel := context.WithTimeout(ctx, stepTime(ctx, connectTimeout))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	err := agree(ctx, conn, cfg)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("TLS on this machine: %w", err)
	}
	return conn, nil
}

// agree carries out the client's steps.
func agree(ctx context.Context, conn net.Conn, cfg *tls.Config) error {
	cfg.NextProtos = append(cfg.NextProtos, localProtocol)
	c := tls.Client(conn, cfg)
	if err := c.HandshakeContext(ctx); err != nil {
		return err
	}
	if c.ConnectionState().NegotiatedProtocol != localProtocol {
		return errors.New("the daemon is of an older version")
	}
	var claim [sha256.Size]byte
	if _, err := io.ReadFull(c, claim[:]); err != nil {
		return err
	}
	if owner, known := ownerOf(conn); known && !owner.familiar() && claim != owner.claim() {
		return fmt.Errorf("the socket belongs to process %d of user %d, which is not the daemon", owner.pid, owner.user)
	}
	if _, err := c.Write([]byte{goAhead}); err != nil {
		return err
	}
	return awaitGoAhead(conn)
}

func awaitGoAhead(r io.Reader) error {
	b := make([]byte, 1)
	_, err := io.ReadFull(r, b)
	if err == nil && b[0] != goAhead {
		err = errors.New("it does not go on in clear text")
	}
	return err
}

// serverTLS returns the configuration for handshakes on the Unix socket, or for those over TCP. Each refuses the other kind.
func serverTLS(ring *auth.Ring, local bool) *tls.Config {
	cfg := ring.Server()
	choose := cfg.GetConfigForClient
	cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Contains(hello.SupportedProtos, localProtocol) != local {
			return nil, errors.New("the handshake is for another kind of socket") // an older client then uses TCP
		}
		c, err := choose(hello)
		if err == nil && local {
			c.NextProtos = []string{localProtocol}
		}
		return c, err
	}
	return cfg
}

// isLocal reports whether a connection came through a Unix socket.
func isLocal(conn net.Conn) bool { return conn.LocalAddr().Network() == "unix" }

// greetLocal is the server's side of meetLocal.
func (s *Server) greetLocal(conn net.Conn) (callerInfo, error) {
	in := &patient{Conn: conn, turns: s.turns}
	c := tls.Server(in, serverTLS(s.ring, true))
	if err := in.handshake(c); err != nil {
		return callerInfo{}, err
	}
	claim := self().claim()
	if _, err := c.Write(claim[:]); err != nil {
		return callerInfo{}, err
	}
	if err := awaitGoAhead(c); err != nil {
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
