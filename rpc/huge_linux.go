package rpc

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

const hugePageBytes = 2 << 20

// adviseHuge asks for huge pages below a new buffer. A disk then takes a record in one or two segments, not in 256, and
// copies cost less. Many kernels give huge pages without being asked, and some have none.
func adviseHuge(b []byte) {
	at := uintptr(unsafe.Pointer(unsafe.SliceData(b)))
	from, to := at&^(hugePageBytes-1), (at+uintptr(cap(b))+hugePageBytes-1)&^(hugePageBytes-1)
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, from, to-from, unix.MADV_HUGEPAGE) // it is advice, and changes no byte
}
