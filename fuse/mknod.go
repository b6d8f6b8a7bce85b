package fuse

import (
	"dfs"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// Mknod makes a regular or special file.
func (fs *fileSystem) Mknod(cancel <-chan struct{}, input *gofuse.MknodIn, name string, out *gofuse.EntryOut) (status gofuse.Status) {
	r := fs.begin(opMknod, cancel, &input.InHeader)
	defer r.end(&status)
	r.facts.Name = name
	lease := fs.client.NameLease(fs.ino(input.NodeId))
	attr, err := r.makeOnce(input.Mode, func() (dfs.Attr, error) {
		return fs.client.Mknod(r, fs.maker(&input.InHeader, input.Umask), fs.ino(input.NodeId), name, input.Mode, input.Rdev)
	})
	if err = fs.durable(r, err); err != nil {
		return r.status(err)
	}
	fs.fillMade(out, input.NodeId, name, &attr, lease)
	return gofuse.OK
}
