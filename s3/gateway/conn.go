package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"github.com/versity/versitygw/s3err"

	"dfs/internal/host/socket"
	"dfs/internal/wait"
)

// A client may keep the gateway waiting for patience. Each byte gives it some of that time back.
const (
	patience = 20 * time.Second
	eachByte = time.Second / 1024
)

// framingBytes is how much of a body may be read beyond the bytes of its object. The fields of a form stay in memory.
const framingBytes = 128 << 10

const acceptPause = 100 * time.Millisecond

// pacedListener accepts paced connections, which end with ctx.
type pacedListener struct {
	net.Listener
	ctx     context.Context
	browser bool // it is the port of the page for buckets
}

func (l pacedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	for err != nil && !errors.Is(err, net.ErrClosed) && wait.For(l.ctx, acceptPause) { // the server would end for a lack of descriptors
		c, err = l.Listener.Accept()
	}
	if err != nil {
		return nil, err
	}
	return &paced{Conn: c, socket: socket.Brief(c), left: patience, browser: l.browser, stop: context.AfterFunc(l.ctx, func() { _ = c.Close() })}, nil
}

// paced is a connection that ends slow bodies in both directions. One goroutine reads and writes it.
type paced struct {
	net.Conn
	socket  io.ReadWriter
	stop    func() bool
	left    time.Duration
	browser bool // see pacedListener
	inBody  bool
	allowed int64     // bytes of the body that may be read
	until   time.Time // of a deadline that was set during the body
	broken  error     // why the body cannot be read on
}

func pacedOf(c net.Conn) *paced {
	if secure, is := c.(*tls.Conn); is {
		c = secure.NetConn()
	}
	return c.(*paced)
}

func (c *paced) beginBody() {
	c.inBody, c.left, c.allowed, c.until = true, patience, framingBytes, time.Time{}
}

func (c *paced) spend(began time.Time, n int) {
	c.left = min(c.left-time.Since(began)+time.Duration(n)*eachByte, patience)
}

func (c *paced) SetReadDeadline(t time.Time) error {
	c.until = t
	return c.Conn.SetReadDeadline(t)
}

func (c *paced) Read(p []byte) (int, error) {
	if !c.inBody {
		return c.socket.Read(p)
	}
	if c.broken == nil && c.allowed <= 0 {
		c.broken = s3err.GetMaxMessageLengthExceeded(framingBytes)
	}
	began := time.Now()
	end := began.Add(c.left)
	own := c.until.IsZero() || end.Before(c.until)
	if !own {
		end = c.until
	}
	if err := cmp.Or(c.broken, c.Conn.SetReadDeadline(end)); err != nil {
		return 0, err
	}
	n, err := c.socket.Read(p)
	c.allowed -= int64(n)
	if c.spend(began, n); own && errors.Is(err, os.ErrDeadlineExceeded) {
		c.broken = errTimeout
	}
	return n, err
}

func (c *paced) Write(p []byte) (sum int, err error) {
	for c.left = max(c.left, time.Second); ; {
		began := time.Now()
		// Linux wakes a writer only when a third of its buffer is free. A new try also finds less room.
		if err := c.SetWriteDeadline(began.Add(min(c.left, patience/4))); err != nil {
			return sum, err
		}
		n, err := c.socket.Write(p[sum:])
		sum += n
		if c.spend(began, n); c.left <= 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return sum, err
		}
	}
}

func (c *paced) Close() error {
	c.stop()
	return c.Conn.Close()
}
