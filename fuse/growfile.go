package fuse

import (
	"encoding/binary"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/fuse/internal/device"
)

// While another mount appends, each recall makes the kernel discard the reply that has the new size, and reads would end
// at the old one. Only a store into the kernel's pages raises the size for sure (fuse_notify_store). So the mount announces
// a store of the last byte, and withholds the byte: it might cover a newer one. The kernel raises the size before it fails.

const (
	notifyStore = 4
	growthLen   = notifyHeaderLen + 24 // a store without its bytes
)

// growFile raises the kernel's size of a file, if that may be behind. It reports whether it has.
func (r *request) growFile(ino dfs.Ino, size uint64) bool {
	fs := r.fs
	return size > 0 && fs.views.Grow(r, ino, size, func() bool {
		msg := device.Notification(notifyStore)
		msg = binary.NativeEndian.AppendUint64(msg, fs.node(ino))
		msg = binary.NativeEndian.AppendUint64(msg, size-1)
		msg = binary.NativeEndian.AppendUint32(msg, 1)
		msg = binary.NativeEndian.AppendUint32(msg, 0)
		binary.NativeEndian.PutUint32(msg, growthLen) // so the kernel refuses it from an older supervisor
		return fs.writeNotifications(r, msg) && r.Err() == nil
	})
}

// isGrowth reports whether growFile has made a notification.
func isGrowth(msg []byte) bool {
	return len(msg) == growthLen && binary.NativeEndian.Uint32(msg[4:]) == notifyStore
}

// writeGrowth writes such a notification, with a byte at an address that the kernel cannot read.
func writeGrowth(device int, msg []byte) {
	msg = slices.Clone(msg)
	binary.NativeEndian.PutUint32(msg, growthLen+1)
	parts := [...]unix.Iovec{{Base: &msg[0], Len: growthLen}, {Len: 1}}
	_, _, _ = unix.Syscall(unix.SYS_WRITEV, uintptr(device), uintptr(unsafe.Pointer(&parts)), uintptr(len(parts))) // EFAULT
}
