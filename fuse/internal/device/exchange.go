package device

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/rpc"
)

// exchange is the memory for one request of the kernel and its reply.
type exchange struct {
	buffers *RequestBuffers
	inbox   *Inbox       // has the request in place of large and small; nil: there is none
	muted   *atomic.Bool // the request is left to the next process
	request []byte
	large   *RequestBuffer // has the request, unless small has it
	small   [2 * dfs.PageBytes]byte
	reply   [2 * dfs.PageBytes]byte // more than the target of a symlink needs
	in      [1][]byte
	out     [2][]byte
}

// RequestBuffer has room for the largest request. The kernel reads into no smaller one.
type RequestBuffer [WriteBytes + dfs.PageBytes]byte

var exchanges = sync.Pool{New: func() any { return new(exchange) }}

// RequestBuffers has the free ones. Those in kept outlive a collection, because a new one costs as much as a hundred requests.
type RequestBuffers struct {
	last atomic.Pointer[RequestBuffer] // the processor may still have its first page
	kept chan *RequestBuffer
	more sync.Pool
}

// NewRequestBuffers returns buffers for the readers of one mount, or of a crowd.
func NewRequestBuffers() *RequestBuffers {
	kept := SpareReaders() + 2
	p := &RequestBuffers{kept: make(chan *RequestBuffer, kept-1), more: sync.Pool{New: func() any { return newRequestBuffer() }}}
	for range kept {
		p.put(newRequestBuffer())
	}
	return p
}

func (p *RequestBuffers) get() *RequestBuffer {
	if b := p.last.Swap(nil); b != nil {
		return b
	}
	select {
	case b := <-p.kept:
		return b
	default:
		return p.more.Get().(*RequestBuffer)
	}
}

func (p *RequestBuffers) put(b *RequestBuffer) {
	if p.last.CompareAndSwap(nil, b) {
		return
	}
	select {
	case p.kept <- b:
	default:
		p.more.Put(b)
	}
}

func newRequestBuffer() *RequestBuffer {
	b := new(RequestBuffer)
	touch(b[:])
	return b
}

// touch gives a buffer its pages. A thread that is being killed may still take a request. If the kernel cannot copy the
// request, because a page is missing, it fails with EIO. Else the next process gets it.
func touch(b []byte) {
	for at := dfs.PageBytes - 1; at < len(b); at += dfs.PageBytes {
		b[at] = 1
	}
}

// ReadRequest waits for a request, and returns its length.
func ReadRequest(device int, b []byte) (int, error) {
	n, err := unix.Read(device, b)
	for err == unix.EINTR || err == unix.ENOENT { // ENOENT: its caller has given the request up
		n, err = unix.Read(device, b)
	}
	if err == nil && n < InHeaderLen {
		return 0, unix.EBADMSG
	}
	return n, err
}

// receive waits for a request.
func (x *exchange) receive(device int) (err error) {
	if x.inbox != nil {
		x.request, err = x.inbox.Receive(device)
		return err
	}
	b := x.buffers.get()
	n, err := ReadRequest(device, b[:])
	switch {
	case err != nil:
		x.buffers.put(b)
		return err
	case n > len(x.small):
		x.request, x.large = b[:n], b
	default: // thousands of small requests may wait for the cluster
		x.request = x.small[:copy(x.small[:], b[:n])]
		x.buffers.put(b)
	}
	return nil
}

func (x *exchange) header() *gofuse.InHeader {
	return (*gofuse.InHeader)(unsafe.Pointer(&x.request[0]))
}

// replyBytes returns how many bytes the request asks for. It is 0 for a reply of a fixed size.
func (x *exchange) replyBytes() int {
	switch in := unsafe.Pointer(&x.request[0]); x.header().Opcode {
	case codeRead, codeReadDir, codeReadDirPlus:
		return int((*gofuse.ReadIn)(in).Size)
	case codeGetXAttr, codeListXAttr:
		return int((*gofuse.GetXAttrIn)(in).Size)
	case codeIoctl:
		return int((*gofuse.IoctlIn)(in).OutSize) + int(unsafe.Sizeof(gofuse.IoctlOut{}))
	}
	return 0
}

// Screen sees each request before its handler does. If it takes the request, it returns the status and the body of the reply.
type Screen func(request []byte) (body []byte, status gofuse.Status, taken bool)

// handle puts the reply into x.out, and returns its length.
func (x *exchange) handle(protocol *gofuse.ProtocolServer, screen Screen) int {
	var body []byte
	status, taken := gofuse.OK, false
	if screen != nil {
		body, status, taken = screen(x.request)
	}
	if !taken {
		n := 0
		if n, status = protocol.HandleRequest(x.in[:], x.out[:]); status.Ok() {
			return n
		}
		body = nil
	}
	n := OutHeaderLen + copy(x.out[1], body)
	_, _ = binary.Encode(x.reply[:], binary.NativeEndian, gofuse.OutHeader{Length: uint32(n), Status: -int32(status), Unique: x.header().Unique}) // it fits
	return n
}

// answer calls the request's handler, and sends the reply.
func (x *exchange) answer(device int, protocol *gofuse.ProtocolServer, screen Screen) error {
	defer x.free()
	body := x.reply[OutHeaderLen:]
	if n := x.replyBytes(); n > len(body) {
		body = rpc.Alloc(n)
		defer rpc.Free(body)
	}
	x.in[0], x.out = x.maskRoot(), [2][]byte{x.reply[:OutHeaderLen], body}
	n := x.handle(protocol, screen)
	if n == 0 {
		return nil // the kernel wants no reply
	}
	if x.muted.Load() {
		x.inbox = nil // the request stays there
		return nil
	}
	if x.inbox != nil {
		binary.NativeEndian.PutUint64(x.reply[UniqueAt:], x.header().Unique&^Resent) // the kernel knows no such mark
	}
	x.out[1] = body[:n-OutHeaderLen]
	for {
		if _, err := unix.Writev(device, x.out[:]); err != unix.EINTR {
			return err
		}
	}
}

func (x *exchange) free() {
	if x.inbox != nil {
		x.inbox.Free(x.request)
	}
	if x.large != nil {
		x.buffers.put(x.large)
	}
	x.request, x.large, x.in[0], x.out[1] = nil, nil, nil, nil
}

// WriteBytes is the size of the largest WRITE and READ request.
const WriteBytes = 1 << 20

// Sizes of the headers of a request and a reply.
const (
	InHeaderLen  = int(unsafe.Sizeof(gofuse.InHeader{}))
	OutHeaderLen = 16
)
