package rpc

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/wait"
)

func dialTCP(ctx context.Context, addr string) (net.Conn, error) { return machineNames.dial(ctx, addr) }

// orTCP returns the first step of a connection: the dialer within connectTimeout, or TCP if it is nil.
func (d Dialer) orTCP() Dialer {
	if d == nil {
		return dialTCP
	}
	return func(ctx context.Context, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		return d(ctx, addr)
	}
}

// nextAddressAfter is how long an address of a name has before the next one is tried beside it (RFC 8305).
const nextAddressAfter = 250 * time.Millisecond

// dialFirst returns the connection to the first of some addresses that answers.
func dialFirst(ctx context.Context, addrs []string, dial Dialer) (conn net.Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*connectTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, addr := range addrs {
		ended := make(chan struct{})
		wg.Go(func() {
			defer close(ended)
			c, failed := dial(ctx, addr)
			mu.Lock()
			defer mu.Unlock()
			if conn == nil {
				conn, err = c, failed
			} else if failed == nil {
				c.Close()
			}
			if failed == nil {
				cancel()
			}
		})
		select {
		case <-ended:
		case <-time.After(nextAddressAfter):
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			break
		}
	}
	wg.Wait()
	return conn, err
}

// patientTimeout bounds each step of a handshake after an attempt that has run out of time. The daemon may only be busy,
// as when all clients connect to a new leader. A handshake that is given up has cost it as much as one that succeeds, so
// hasty clients would keep it busy for ever. No call waits for such an attempt: gRPC fails them until one succeeds.
const patientTimeout = 10 * time.Second

type patientKey struct{}

// stepTime returns the bound of one step of a handshake.
func stepTime(ctx context.Context, usual time.Duration) time.Duration {
	if ctx.Value(patientKey{}) != nil {
		return usual * (patientTimeout / connectTimeout)
	}
	return usual
}

// redialMin is the least time between two connections. gRPC pauses only after a failed handshake, so it would spin on
// a path that resets each connection just after that.
const redialMin = 10 * time.Millisecond

// awaitingAnswer bounds the last step of a connection. gRPC has only one bound for all steps.
func awaitingAnswer(dial Dialer) Dialer {
	var late atomic.Bool // the last attempt has run out of time
	var made atomic.Pointer[time.Time]
	return func(ctx context.Context, addr string) (net.Conn, error) {
		if last := made.Load(); last != nil && !wait.For(ctx, redialMin-time.Since(*last)) {
			return nil, ctx.Err()
		}
		if late.Load() {
			ctx = context.WithValue(ctx, patientKey{}, true)
		}
		began := time.Now()
		conn, err := dial(ctx, addr)
		if late.Store(err != nil && time.Since(began) >= connectTimeout); err != nil {
			return nil, err
		}
		made.Store(&began)
		setUserTimeout(conn) // gRPC does not see the socket below
		c := &unanswered{Conn: conn}
		timer := time.AfterFunc(stepTime(ctx, connectTimeout), func() {
			late.Store(true)
			conn.Close()
		})
		c.answered = sync.OnceFunc(func() { timer.Stop() })
		return &borrowing{Conn: c}, nil
	}
}

// unanswered is a connection that closes unless its first bytes come in time.
type unanswered struct {
	net.Conn
	answered func()
}

func (c *unanswered) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.answered()
	return n, err
}
