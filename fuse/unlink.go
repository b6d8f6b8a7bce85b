package fuse

import gofuse "github.com/hanwen/go-fuse/v2/fuse"

// Unlink removes a name of an inode that is not a folder.
func (fs *fileSystem) Unlink(cancel <-chan struct{}, header *gofuse.InHeader, name string) (status gofuse.Status) {
	r := fs.begin(opUnlink, cancel, header)
	defer r.end(&status)
	r.facts.Name = name
	err := r.once(func() error { return fs.client.Unlink(r, fs.remover(header), fs.ino(header.NodeId), name) }, nil)
	return r.status(fs.durable(r, err))
}
