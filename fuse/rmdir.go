package fuse

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs"
)

// Rmdir removes an empty folder.
func (fs *fileSystem) Rmdir(cancel <-chan struct{}, header *gofuse.InHeader, name string) (status gofuse.Status) {
	r := fs.begin(opRmdir, cancel, header)
	defer r.end(&status)
	r.facts.Name = name
	victim := r.victim(header, fs.ino(header.NodeId), name, true)
	err := r.once(func() error { return fs.client.Rmdir(r, fs.remover(header), fs.ino(header.NodeId), name) }, nil)
	if err = fs.durable(r, err); err == nil {
		fs.places.turn(uint64(victim.Ino), true)
	}
	return r.status(err)
}

// victim returns the folder that a request may put into the trash. places can be out of date, and turn breaks a folder in use.
func (r *request) victim(h *gofuse.InHeader, folder dfs.Ino, name string, removesOne bool) (a dfs.Attr) {
	if removesOne && r.fs.client.Rules()&dfs.RuleTrash != 0 && !folder.IsHidden() {
		a, _ = r.fs.client.Lookup(r, r.fs.cred(h), folder, name) // the request has the same error
	}
	return a
}
