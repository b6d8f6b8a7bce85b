package fuse

import gofuse "github.com/hanwen/go-fuse/v2/fuse"

// Rmdir removes an empty folder.
func (fs *fileSystem) Rmdir(cancel <-chan struct{}, header *gofuse.InHeader, name string) (status gofuse.Status) {
	r := fs.begin(opRmdir, cancel, header)
	defer r.end(&status)
	r.facts.Name = name
	node := fs.places.nodeAt(entry{header.NodeId, name})
	if node == 0 { // the kernel has the name from an earlier process
		attr, _ := fs.client.Lookup(r, fs.cred(header), fs.ino(header.NodeId), name) // the removal has the same error
		node = fs.node(attr.Ino)
	}
	err := r.once(func() error { return fs.client.Rmdir(r, fs.remover(header), fs.ino(header.NodeId), name) }, nil)
	if err = fs.durable(r, err); err == nil {
		fs.places.turn(node, true)
	}
	return r.status(err)
}
