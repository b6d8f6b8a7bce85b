package fuse

import (
	"dfs"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Symlink makes a symbolic link.
func (fs *fileSystem) Symlink(cancel <-chan struct{}, header *gofuse.InHeader, target, name string, out *gofuse.EntryOut) (status gofuse.Status) {
	r := fs.begin(opSymlink, cancel, header)
	defer r.end(&status)
	return r.makeEntry(header.NodeId, name, unix.S_IFLNK, out, func() (dfs.Attr, error) {
		return fs.client.Symlink(r, fs.cred(header), fs.ino(header.NodeId), name, target)
	})
}
