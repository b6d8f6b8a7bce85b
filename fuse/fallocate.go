package fuse

import gofuse "github.com/hanwen/go-fuse/v2/fuse"

// Fallocate is fallocate(2). The kernel passes on only the modes that move no bytes, and drops the
// pages of holes itself.
func (fs *fileSystem) Fallocate(cancel <-chan struct{}, input *gofuse.FallocateIn) (status gofuse.Status) {
	r := fs.begin(opFallocate, cancel, &input.InHeader)
	defer r.end(&status)
	h := fs.file(input.Fh)
	if h == nil {
		return gofuse.EBADF
	}
	if err := fs.killSetID(r, &input.InHeader, h); err != nil {
		return r.status(err)
	}
	return r.status(r.once(func() error { return h.Fallocate(r, input.Mode, int64(input.Offset), int64(input.Length)) }, nil))
}
