package calls

import (
	"encoding/binary"
	"errors"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// queues is one thread's queues for AIO and io_uring. Each has one request at a time.
type queues struct {
	aio uintptr

	ring           int
	params         ringParams
	rings, entries []byte
}

// ringParams is struct io_uring_params.
type ringParams struct {
	sqEntries, cqEntries uint32
	_                    [8]uint32
	_, sqTail            uint32
	_                    [4]uint32
	sqArray              uint32
	_                    [3]uint32
	cqHead, cqTail       uint32
	_                    [3]uint32
	cqes                 uint32
	_                    [4]uint32
}

// Numbers of the two interfaces.
const (
	aioRead, aioWrite   = 0, 1
	ringRead, ringWrite = 22, 23
	ringEntriesAt       = 0x10000000 // IORING_OFF_SQES
	ringWaits           = 1          // IORING_ENTER_GETEVENTS
	entryBytes          = 64         // of a request in both
	resultBytes         = 16
)

func newQueues() (*queues, error) {
	q := &queues{}
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, 1, uintptr(unsafe.Pointer(&q.aio)), 0); errno != 0 {
		return nil, errors.Join(errors.New("io_setup"), errno)
	}
	fd, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 1, uintptr(unsafe.Pointer(&q.params)), 0)
	if errno != 0 {
		return nil, errors.Join(errors.New("io_uring_setup: the sysctl kernel.io_uring_disabled must be 0"), errno)
	}
	q.ring = int(fd)
	size := max(q.params.sqArray+4*q.params.sqEntries, q.params.cqes+resultBytes*q.params.cqEntries)
	var errs [2]error
	q.rings, errs[0] = unix.Mmap(q.ring, 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	q.entries, errs[1] = unix.Mmap(q.ring, ringEntriesAt, entryBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	return q, errors.Join(errs[:]...)
}

func (q *queues) close() {
	_, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, q.aio, 0, 0)
	_ = unix.Munmap(q.rings)
	_ = unix.Munmap(q.entries)
	_ = unix.Close(q.ring)
}

func address(p []byte) uint64 { return uint64(uintptr(unsafe.Pointer(unsafe.SliceData(p)))) }

// result turns a count or a negative errno into Go's two results.
func result(n int64) (int, error) {
	if n < 0 {
		return 0, unix.Errno(-n)
	}
	return int(n), nil
}

// byAIO reads or writes by io_submit(2). p must not be on Go's stack.
func (q *queues) byAIO(op uint16, fd int, p []byte, off int64) (int, error) {
	request := make([]byte, entryBytes) // struct iocb
	var pin runtime.Pinner
	pin.Pin(&request[0])
	defer pin.Unpin()
	e := binary.NativeEndian
	e.PutUint16(request[16:], op)
	e.PutUint32(request[20:], uint32(fd))
	e.PutUint64(request[24:], address(p))
	e.PutUint64(request[32:], uint64(len(p)))
	e.PutUint64(request[40:], uint64(off))
	list := address(request)
	if _, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, q.aio, 1, uintptr(unsafe.Pointer(&list))); errno != 0 {
		return 0, errno
	}
	var event [4]int64 // struct io_event
	for {
		switch _, _, errno := unix.Syscall6(unix.SYS_IO_GETEVENTS, q.aio, 1, 1, uintptr(unsafe.Pointer(&event)), 0, 0); errno {
		case 0:
			return result(event[2])
		case unix.EINTR:
		default:
			return 0, errno
		}
	}
}

// byRing reads or writes by io_uring. p must not be on Go's stack.
func (q *queues) byRing(op uint8, fd int, p []byte, off int64) (int, error) {
	e := binary.NativeEndian
	word := func(at uint32) uint32 { return e.Uint32(q.rings[at:]) }
	clear(q.entries) // struct io_uring_sqe
	q.entries[0] = op
	e.PutUint32(q.entries[4:], uint32(fd))
	e.PutUint64(q.entries[8:], uint64(off))
	e.PutUint64(q.entries[16:], address(p))
	e.PutUint32(q.entries[24:], uint32(len(p)))
	e.PutUint32(q.rings[q.params.sqTail:], word(q.params.sqTail)+1)
	head := word(q.params.cqHead)
	for submit := uintptr(1); submit > 0 || word(q.params.cqTail) == head; {
		n, _, errno := unix.Syscall6(unix.SYS_IO_URING_ENTER, uintptr(q.ring), submit, 1, ringWaits, 0, 0)
		if errno == 0 {
			submit -= n
		} else if errno != unix.EINTR {
			return 0, errno
		}
	}
	n := int32(word(q.params.cqes + head%q.params.cqEntries*resultBytes + 8))
	e.PutUint32(q.rings[q.params.cqHead:], head+1)
	return result(int64(n))
}

// MkdirByRing makes a folder by io_uring.
func MkdirByRing(path string) error {
	q, err := newQueues()
	if err != nil {
		return err
	}
	defer q.close()
	const mkdirat, mode = 37, 0o755
	p := make([]byte, max(mode, len(path)+1))
	copy(p, path)
	_, err = q.byRing(mkdirat, unix.AT_FDCWD, p[:mode], 0) // the mode stands in the place of a length
	runtime.KeepAlive(p)
	return err
}
