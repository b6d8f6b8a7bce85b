package fuse

import (
	"errors"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// Flush is close(2) of one descriptor. When it returns, every mount sees what was written. It
// reports lost writes.
func (fs *fileSystem) Flush(cancel <-chan struct{}, input *gofuse.FlushIn) (status gofuse.Status) {
	r := fs.begin(opFlush, cancel, &input.InHeader)
	defer r.end(&status)
	if input.Fh == noHandle {
		return gofuse.ENOSYS // the kernel sends no further one
	}
	f := fs.file(input.Fh)
	if f == nil {
		return gofuse.EBADF
	}
	f.endWrite(input.Pid)
	err := f.Flush(r)
	fs.noteReported(f, err)
	// Whether or not the bytes are written back, the process has closed a descriptor.
	err = errors.Join(err, f.CloseLocks(r, input.LockOwner))
	fs.markLocked(f)
	return r.status(err)
}
