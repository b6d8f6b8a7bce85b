package rpc

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
)

// Sizes below TLS. Larger buffers save no more processor time in BenchmarkCost.
const (
	recordBytesMax   = 16 << 10 // the content of a record of TLS
	recordOverhead   = 22       // its header, kind and tag
	joinedReadBytes  = 128 << 10
	joinedWriteBytes = 512 << 10
)

// joined is the connection below TLS. It joins the records of a large message into few system calls. It borrows its
// buffers for that time, so a connection with small messages has none.
type joined struct {
	net.Conn
	from io.Reader
	to   io.Writer // mu guards it

	carried atomic.Int64 // bytes in both directions, see keyBytes

	// TLS lets one goroutine read at a time.
	in     []byte // from Alloc, or nil
	unread []byte // the end of in
	large  bool   // the last system call brought a whole record, so more of them are likely

	mu  sync.Mutex
	out []byte // not yet written; from Alloc between begin and end, else nil
}

func (j *joined) Read(p []byte) (int, error) {
	if len(j.unread) == 0 && !j.large {
		Free(j.in)
		j.in, j.unread = nil, nil
		n, err := j.from.Read(p)
		j.large = n >= recordBytesMax
		j.carried.Add(int64(n))
		return n, err
	}
	if len(j.unread) == 0 {
		if j.in == nil {
			j.in = Alloc(joinedReadBytes)
		}
		n, err := j.from.Read(j.in)
		if j.unread, j.large = j.in[:n], n >= recordBytesMax; n == 0 {
			return 0, err
		}
	}
	n := copy(p, j.unread)
	j.unread = j.unread[n:]
	j.carried.Add(int64(n))
	return n, nil
}

// begin makes Write collect a message of about size bytes, until end.
func (j *joined) begin(size int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.out = Alloc(min(size, joinedWriteBytes))[:0]
}

func (j *joined) Write(p []byte) (int, error) {
	if j.carried.Add(int64(len(p))) > keyBytes {
		j.Conn.Close()
		return 0, errKeyUsedUp
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.out)+len(p) > cap(j.out) {
		if err := j.flushLocked(); err != nil {
			return 0, err
		}
	}
	if len(p) > cap(j.out) {
		return j.to.Write(p)
	}
	j.out = append(j.out, p...)
	return len(p), nil
}

// end writes the rest of the message.
func (j *joined) end() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	err := j.flushLocked()
	Free(j.out)
	j.out = nil
	return err
}

// +checklocks:j.mu
func (j *joined) flushLocked() error {
	if len(j.out) == 0 {
		return nil
	}
	_, err := j.to.Write(j.out)
	j.out = j.out[:0]
	return err
}
