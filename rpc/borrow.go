package rpc

import (
	"net"

	"google.golang.org/grpc/mem"
)

// borrowing is a connection of gRPC that has no read buffer while it waits. gRPC does that by itself only for a bare socket.
// Else each end of each connection would keep readBufferBytes.
type borrowing struct {
	net.Conn
	first [dozeBytes]byte
	busy  bool // the last read has brought much, so more is likely. A ping ends that
}

// ReadOnReady waits for bytes, and returns them in a buffer of the pool. gRPC calls it in place of Read.
func (c *borrowing) ReadOnReady(size int, pool mem.BufferPool) (buf *[]byte, n int, err error) {
	if c.busy {
		buf = pool.Get(size)
		n, err = c.Read(*buf)
	} else if n, err = c.Read(c.first[:min(size, len(c.first))]); n > 0 {
		buf = pool.Get(size)
		copy(*buf, c.first[:n])
	}
	c.busy = n >= len(c.first)
	return buf, n, err
}
