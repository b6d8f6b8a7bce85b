package fuse

import (
	"dfs"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// Rmdir removes an empty folder.
func (fs *fileSystem) Rmdir(cancel <-chan struct{}, header *gofuse.InHeader, name string) (status gofuse.Status) {
	r := fs.begin(opRmdir, cancel, header)
	defer r.end(&status)
	r.facts.Name = name
	var victim dfs.Attr // places may be out of date, and a new generation would break a folder that is in use
	if folder := fs.ino(header.NodeId); fs.client.Rules()&dfs.RuleTrash != 0 && !folder.IsHidden() {
		victim, _ = fs.client.Lookup(r, fs.cred(header), folder, name) // the removal has the same error
	}
	err := r.once(func() error { return fs.client.Rmdir(r, fs.remover(header), fs.ino(header.NodeId), name) }, nil)
	if err = fs.durable(r, err); err == nil {
		fs.places.turn(uint64(victim.Ino), true)
	}
	return r.status(err)
}
