package fuse

import (
	"dfs"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// Link gives an inode another name.
func (fs *fileSystem) Link(cancel <-chan struct{}, input *gofuse.LinkIn, name string, out *gofuse.EntryOut) (status gofuse.Status) {
	r := fs.begin(opLink, cancel, &input.InHeader)
	defer r.end(&status)
	r.facts.Name, r.linked = name, input.Oldnodeid
	lease := fs.client.NameLease(fs.ino(input.NodeId))
	attr, err := r.changeOnce(fs.ino(input.Oldnodeid), func() (dfs.Attr, error) {
		return fs.client.Link(r, fs.author(&input.InHeader), fs.ino(input.Oldnodeid), fs.ino(input.NodeId), name)
	})
	if err = fs.durable(r, err); err != nil {
		return r.status(err)
	}
	fs.fillMade(out, input.NodeId, name, &attr, lease)
	out.SetAttrTimeout(0) // as in SetAttr
	return gofuse.OK
}
