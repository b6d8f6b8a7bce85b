package rpc

import (
	"context"
	"errors"
	"net"
)

// While a cluster requires certificates, a caller without one can only ask for one. That takes a few small calls. The bounds
// for other callers would let it fill the memory of a master with thousands of half messages on each connection.
const (
	strangerBytesMax = 32 << 10 // on one connection
	strangerCallsMax = 256      // at once, of one machine
	joiningMax       = 16 << 10 // calls at once, of all machines
)

func newJoining() *connections {
	return &connections{all: joiningMax, each: strangerCallsMax, hosts: map[string]int{}}
}

// during counts a call until its end. It refuses one that is too many.
func (c *connections) during(ctx context.Context) error {
	host := Host(ctx)
	if err := c.add(host); err != nil {
		return Unavailable("too many calls without a certificate from this machine: %v", err)
	}
	context.AfterFunc(ctx, func() { c.remove(host) })
	return nil
}

// rationed is the connection of a caller without a certificate. It fails when the caller has sent too much.
type rationed struct {
	net.Conn
	left int         // bytes
	open func() bool // the cluster lets in such callers by now
}

var errRation = errors.New("a caller without a certificate has sent too much")

func (c *rationed) Read(p []byte) (int, error) {
	if c.left <= 0 {
		if !c.open() {
			return 0, errRation
		}
		return c.Conn.Read(p)
	}
	n, err := c.Conn.Read(p[:min(len(p), c.left)])
	c.left -= n
	return n, err
}
