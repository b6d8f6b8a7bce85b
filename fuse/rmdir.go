package fuse

import gofuse "github.com/hanwen/go-fuse/v2/fuse"

// Rmdir removes an empty folder.
func (fs *fileSystem) Rmdir(cancel <-chan struct{}, header *gofuse.InHeader, name string) (status gofuse.Status) {
	r := fs.begin(opRmdir, cancel, header)
	defer r.end(&status)
	r.facts.Name = name
	err := r.once(func() error { return fs.client.Rmdir(r, fs.remover(header), fs.ino(header.NodeId), name) }, nil)
	return r.status(fs.durable(r, err))
}
