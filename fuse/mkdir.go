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
	r.facts.Name = name
	lease := fs.client.NameLease(fs.ino(input.NodeId))
	attr, err := r.makeOnce(unix.S_IFDIR, func() (dfs.Attr, error) {
		return fs.client.Mkdir(r, fs.maker(&input.InHeader, input.Umask), fs.ino(input.NodeId), name, input.Mode)
	})
	if err = fs.durable(r, err); err != nil {
		return r.status(err)
	}
	fs.fillMade(out, input.NodeId, name, &attr, lease)
	return gofuse.OK
}
