package rpc

import (
	"context"
	"net"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// A server counts the memory that the calls of each machine hold: requests from their first byte until their handler is
// done, and replies until they are sent. So no machine can fill the server with half requests, or with replies that it does not read.
const (
	hostBytesMax = 1 << 30
	callBytes    = 16 << 10 // for a call of gRPC itself: its goroutine and its stream
)

// errMemory refuses a call, or ends the connection that carries it.
var errMemory = Unavailable("the calls of this machine hold too much memory at the server: try again with fewer at once")

// memory has the bytes of each machine.
type memory struct {
	most int

	mu    sync.Mutex
	hosts map[string]int
}

// account is the part of one connection. A nil account counts nothing.
type account struct {
	of     *memory
	host   string
	bytes  int  // +checklocks:of.mu
	closed bool // +checklocks:of.mu
}

// take counts n more bytes, if the machine may have them.
func (a *account) take(n int) error {
	if a == nil {
		return nil
	}
	a.of.mu.Lock()
	defer a.of.mu.Unlock()
	if a.closed || a.of.hosts[a.host]+n > a.of.most {
		return errMemory
	}
	a.bytes += n
	a.of.hosts[a.host] += n
	return nil
}

// give ends take.
func (a *account) give(n int) {
	if a == nil || n == 0 {
		return
	}
	a.of.mu.Lock()
	defer a.of.mu.Unlock()
	n = min(n, a.bytes)
	a.bytes -= n
	if a.of.hosts[a.host] -= n; a.of.hosts[a.host] == 0 {
		delete(a.of.hosts, a.host)
	}
}

// close gives all bytes back at the end of the connection.
func (a *account) close() {
	a.of.mu.Lock()
	a.closed = true
	a.of.mu.Unlock()
	a.give(a.of.most)
}

// metered is a connection of gRPC that counts the bytes of requests. gRPC reads them from the network before any handler asks.
type metered struct {
	net.Conn
	account *account
	header  []byte // the part of a frame's header that has arrived
	skip    int    // bytes before the next header
	data    bool   // these are bytes of a request
}

// Sizes in HTTP/2 and gRPC.
const (
	http2Header   = 9 // length 3, type 1, flags 1, stream 4
	http2Data     = 0 // the type of frames with messages
	messagePrefix = 5
)

func meter(conn net.Conn, a *account) *metered {
	return &metered{Conn: conn, account: a, skip: len(preface)}
}

func (c *metered) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	bytes := 0
	for b := p[:n]; len(b) > 0; {
		k := min(len(b), c.skip)
		if c.skip, b = c.skip-k, b[k:]; c.data {
			bytes += k
		}
		k = min(len(b), http2Header-len(c.header))
		if c.header, b = append(c.header, b[:k]...), b[k:]; len(c.header) == http2Header {
			h := c.header
			c.skip, c.data, c.header = int(h[0])<<16|int(h[1])<<8|int(h[2]), h[3] == http2Data, h[:0]
		}
	}
	if bytes > 0 {
		if err := c.account.take(bytes); err != nil {
			return 0, err
		}
	}
	return n, err
}

// countCall counts a call of gRPC until its end.
func countCall(ctx context.Context, a *account) error {
	err := a.take(callBytes)
	if err == nil {
		context.AfterFunc(ctx, func() { a.give(callBytes) })
	}
	return err
}

// wireBytes returns what metered has counted for a message.
func wireBytes(v any) int {
	m, _ := v.(proto.Message)
	return messagePrefix + proto.Size(m)
}

// countUnary gives the bytes of a request back, and counts those of a large reply.
func countUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	info, _ := infoOf(ctx)
	a := info.account
	defer a.give(wireBytes(req))
	reply, err := handler(ctx, req)
	if err != nil {
		return reply, err
	}
	m, free := reply, func() {}
	if o, is := reply.(*outgoing); is {
		m, free = o.message, o.free
	}
	n := wireBytes(m)
	if n < callBytes {
		return reply, nil
	}
	if err := a.take(n); err != nil {
		free()
		return nil, err
	}
	message, _ := m.(proto.Message)
	return &outgoing{message: message, counted: true, free: func() { free(); a.give(n) }}, nil
}

// countStream gives the bytes of each message back when the handler has it.
func countStream(srv any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	info, _ := infoOf(ss.Context())
	return handler(srv, countedStream{ss, info.account})
}

type countedStream struct {
	grpc.ServerStream
	account *account
}

func (s countedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		s.account.give(wireBytes(m))
	}
	return err
}
