package view

import (
	"bytes"
	"os"

	"dfs"
)

// WriteCall is a system call that seems to write, and has sent no bytes yet: see fuse/resize.go.
type WriteCall struct {
	Thread uint32
	Begun  bool
	number uint16
}

// BeginWriteCall notes such a call. It reports whether a reply may have changed the kernel's size since the last write.
func (t *Table) BeginWriteCall(ino dfs.Ino, thread uint32) (resized bool) {
	t.edit(ino, func(v *view) { v.call, resized = WriteCall{thread, true, v.call.number + 1}, v.resized })
	return resized
}

// LatestWriteCall returns that call, and the same report.
func (t *Table) LatestWriteCall(ino dfs.Ino) (call WriteCall, resized bool) {
	t.edit(ino, func(v *view) { call, resized = v.call, v.resized })
	return call, resized
}

// EndWriteCall notes that a call has returned, perhaps without a write.
func (t *Table) EndWriteCall(ino dfs.Ino, call WriteCall) {
	t.edit(ino, func(v *view) { v.call.Begun = v.call.Begun && v.call != call })
}

// Least returns the smallest size that the kernel may have had since the last write.
func (t *Table) Least(ino dfs.Ino) (size uint64) {
	t.edit(ino, func(v *view) { size = v.least })
	return size
}

// Cut is a reply since the last write that may have lowered the kernel's size.
type Cut struct{ From, To uint64 }

// UnguardedCut returns that reply, unless the mount knows of a call that writes. pending says that the kernel may still take one.
func (t *Table) UnguardedCut(ino dfs.Ino) (cut Cut, pending bool) {
	t.edit(ino, func(v *view) {
		if !v.call.Begun {
			cut, pending = v.cut, v.cut.From > 0 && v.ceiling() > v.told
		}
	})
	return cut, pending
}

// Clears reports whether a write has only zeros where the cut has cleared a page. The kernel takes no cut while a write
// extends the file.
func (c Cut) Clears(off uint64, data []byte) bool {
	page, end := uint64(os.Getpagesize()), off+uint64(len(data))
	from, to := max(off, c.To), min(end, (c.To+page-1)/page*page)
	return end <= c.From && from < to && len(bytes.TrimLeft(data[from-off:to-off], "\x00")) == 0
}
