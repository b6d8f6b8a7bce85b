package fuse

import (
	"dfs"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// GetAttr is stat(2) and its variants.
func (fs *fileSystem) GetAttr(cancel <-chan struct{}, input *gofuse.GetAttrIn, out *gofuse.AttrOut) (status gofuse.Status) {
	r := fs.begin(opGetAttr, cancel, &input.InHeader)
	defer r.end(&status)
	var attr dfs.Attr
	var err error
	if input.NodeId == gofuse.FUSE_ROOT_ID {
		attr, err = fs.rootAttr(r)
	} else {
		attr, err = fs.client.GetAttr(r, dfs.Ino(input.NodeId))
	}
	if err != nil {
		return r.status(err)
	}
	if input.Flags()&gofuse.FUSE_GETATTR_FH != 0 {
		// A read asks by the handle whether its pages are valid; stat(2) never does. They are if
		// mtime is the one that the kernel has. The kernel keeps this reply only until the next
		// request.
		if shown, own := fs.ownPages(&attr, true); own {
			attr.Mtime = shown
			fillAttr(&out.Attr, &attr)
			return gofuse.OK
		}
	}
	fillAttr(&out.Attr, &attr)
	if input.NodeId == gofuse.FUSE_ROOT_ID && !fs.newRoot.known.Load() {
		fs.newRoot.sent(input.Pid)
		fs.noteReply(&attr, input.Pid, true)
		return gofuse.OK
	}
	out.SetTimeout(fs.keepFor(&attr, input.Pid, false))
	return gofuse.OK
}

func (fs *fileSystem) rootAttr(r *request) (dfs.Attr, error) {
	stop := r.orUmount()
	attr, err := fs.client.GetAttr(r, fs.root)
	unmounts := stop(err)
	fs.known.mu.Lock()
	defer fs.known.mu.Unlock()
	switch {
	case err == nil:
		fs.known.root = attr
	case unmounts:
		return fs.known.root, nil
	}
	return attr, err
}

// Statx is statx(2) for the time of birth, which GETATTR cannot return.
func (fs *fileSystem) Statx(cancel <-chan struct{}, input *gofuse.StatxIn, out *gofuse.StatxOut) (status gofuse.Status) {
	r := fs.begin(opStatx, cancel, &input.InHeader)
	defer r.end(&status)
	a, err := fs.client.GetAttr(r, fs.ino(input.NodeId))
	if err != nil {
		return r.status(err)
	}
	out.Statx = gofuse.Statx{
		Mask:      unix.STATX_BASIC_STATS | unix.STATX_BTIME,
		Blksize:   blockBytes,
		Nlink:     a.Nlink,
		Uid:       a.UID,
		Gid:       a.GID,
		Mode:      uint16(a.Mode),
		Ino:       uint64(a.Ino),
		Size:      a.Size,
		Blocks:    a.Blocks(),
		Atime:     sxTime(a.Atime),
		Btime:     sxTime(a.Btime),
		Ctime:     sxTime(a.Ctime),
		Mtime:     sxTime(a.Mtime),
		RdevMajor: unix.Major(kernelDev(a.Rdev)),
		RdevMinor: unix.Minor(kernelDev(a.Rdev)),
	}
	return gofuse.OK
}

func sxTime(t dfs.Time) gofuse.SxTime { return gofuse.SxTime{Sec: uint64(t.Sec), Nsec: t.Nsec} }

// kernelDev widens a device number from the kernel's 32 bits on the wire
// (new_encode_dev: minor bits 19..8 above the major) to the C library's 64. The
// two agree below 2^32.
func kernelDev(rdev uint32) uint64 { return uint64(rdev) }
