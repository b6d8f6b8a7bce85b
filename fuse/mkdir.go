package fuse

import (
	"dfs"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Mkdir makes a folder.
func (fs *fileSystem) Mkdir(cancel <-chan struct{}, input *gofuse.MkdirIn, name string, out *gofuse.EntryOut) (status gofuse.Status) {
	r := fs.begin(opMkdir, cancel, &input.InHeader)
	defer r.end(&status)
	return r.makeEntry(input.NodeId, name, unix.S_IFDIR, out, func() (dfs.Attr, error) {
		return fs.client.Mkdir(r, fs.maker(&input.InHeader, input.Umask), fs.ino(input.NodeId), name, input.Mode)
	})
}
