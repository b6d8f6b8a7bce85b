package fuse

import gofuse "github.com/hanwen/go-fuse/v2/fuse"

// dataOnly is FUSE_FSYNC_FDATASYNC.
const dataOnly = 1

// Fsync makes a file's bytes durable. Unless it is fdatasync(2), it does so for attributes, too.
func (fs *fileSystem) Fsync(cancel <-chan struct{}, input *gofuse.FsyncIn) (status gofuse.Status) {
	r := fs.begin(opFsync, cancel, &input.InHeader)
	defer r.end(&status)
	if input.Fh == noHandle {
		return gofuse.OK
	}
	f := fs.file(input.Fh)
	if f == nil {
		return gofuse.EBADF
	}
	f.endWrite(input.Pid)
	err := f.Fsync(r, input.FsyncFlags&dataOnly != 0)
	fs.noteReported(f, err)
	fs.markClean(f)
	return r.status(err)
}

// durable ends a change of names, whose error is err. On a mount with dirsync or sync it waits
// until the change is durable.
func (fs *fileSystem) durable(r *request, err error) error {
	if err != nil || !fs.dirSync {
		return err
	}
	return fs.client.FsyncDir(r, fs.root)
}

// durableAttr is durable for a change of attributes, which only sync concerns.
func (fs *fileSystem) durableAttr(r *request, err error) error {
	if err != nil || !fs.attrSync {
		return err
	}
	return fs.client.FsyncDir(r, fs.root)
}

// FsyncDir makes the names of a folder durable.
func (fs *fileSystem) FsyncDir(cancel <-chan struct{}, input *gofuse.FsyncIn) (status gofuse.Status) {
	r := fs.begin(opFsyncDir, cancel, &input.InHeader)
	defer r.end(&status)
	return r.status(fs.client.FsyncDir(r, fs.ino(input.NodeId)))
}
