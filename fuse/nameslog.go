package fuse

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"dfs/fuse/internal/nameslog"
)

// NewNamesLog makes the memory for TakeoverState.KeepNames. The file must stay open as long as the
// mount exists.
func NewNamesLog() (*os.File, error) { return newMemory("names", nameslog.Bytes) }

// newMemory makes memory that processes share.
func newMemory(name string, size int64) (*os.File, error) {
	fd, err := unix.MemfdCreate("dfs-mount", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("memory for the mount's state: %w", err)
	}
	f := os.NewFile(uintptr(fd), name)
	if err := f.Truncate(size); err != nil {
		f.Close()
		return nil, fmt.Errorf("memory for the mount's state: %w", err)
	}
	return f, nil
}

// KeepNames makes the takeover state keep the names that the kernel has. f is from NewNamesLog.
func (t *TakeoverState) KeepNames(f *os.File) error {
	mem, err := unix.Mmap(int(f.Fd()), 0, nameslog.Bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("the mount's state: %w", err)
	}
	t.names = &nameslog.Log{File: f, Mem: mem}
	return nil
}
