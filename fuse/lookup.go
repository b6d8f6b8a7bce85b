package fuse

import (
	"errors"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs"
	"dfs/internal/protocol/access"
)

// Lookup finds a name in a folder.
func (fs *fileSystem) Lookup(cancel <-chan struct{}, header *gofuse.InHeader, name string, out *gofuse.EntryOut) (status gofuse.Status) {
	r := fs.begin(opLookup, cancel, header)
	defer r.end(&status)
	r.facts.Name = name
	if name == "." || name == ".." {
		return fs.lookupHandle(r, header, name, out)
	}
	folder := fs.ino(header.NodeId)
	e := entry{header.NodeId, name}
	held := fs.client.NameLease(folder)
	passed, err := r.passed(folder, access.Exec)
	switch {
	case err == nil || fs.views.Unasked(folder, r.seen()):
	case errors.Is(err, dfs.EACCES):
		return fs.spareName(r, e, gofuse.EACCES)
	default:
		return fs.failLookup(r, e, r.status(err))
	}
	attr, lease, err := fs.client.LookupName(r, fs.lister(header, folder), folder, name)
	fs.kernel.retries.lookedUp(r.pid, e, &attr, err)
	if errors.Is(err, dfs.ENOENT) {
		// The kernel caches an absent name under the folder's lock. If it had the name before, it
		// asks again.
		if fs.keepName(out, header.NodeId, name, 0, lease, nil); out.EntryTimeout() > 0 {
			return gofuse.OK // with node 0, which means that the name is absent
		}
	}
	if err == nil && folder.IsHidden() {
		attr, err = fs.followTime(r, fs.cred(header), header.NodeId, attr)
	} else if err == nil {
		if err = r.stillEnters(folder, passed, held != 0 && held == lease); errors.Is(err, dfs.EACCES) {
			return fs.spareName(r, e, gofuse.EACCES)
		}
	}
	if err != nil {
		return fs.failLookup(r, e, r.status(err))
	}
	if fs.movedMeanwhile(r, fs.cred(header), e, &attr) {
		if again := r.afterYield(); again != nil && again.target == e {
			return gofuse.ENOENT // there is no third attempt. So the kernel sends the rename, and the leader decides
		}
		return gofuse.Status(dfs.ESTALE)
	}
	if attr.IsDir() {
		if out.NodeId = fs.placeFolder(r, attr.Ino, e); out.NodeId != 0 {
			fillAttr(&out.Attr, &attr)
			return gofuse.OK
		}
	}
	var again *gofuse.InHeader
	if fs.fillEntry(out, e, &attr) {
		again = header
	}
	if again != nil && attr.IsFile() {
		r.awaitWriteCall(attr.Ino)
	}
	fs.client.Activity().Named(attr.Ino, folder, name)
	fs.keepName(out, header.NodeId, name, attr.Ino, lease, again)
	return gofuse.OK
}

// lookupHandle finds an inode by its number, or the parent of a folder, for open_by_handle_at(2)
// and NFS servers (FUSE_EXPORT_SUPPORT).
func (fs *fileSystem) lookupHandle(r *request, header *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	ino, node := fs.ino(header.NodeId), header.NodeId
	if name == ".." && ino != fs.root {
		part, err := fs.client.ReadDir(r, fs.cred(header), ino, 0, 1, false)
		if err != nil {
			return r.status(err)
		}
		if ino = part.Parent; isRoute(node) {
			node = route(node).above(fs, ino)
			ino = fs.ino(node)
		}
	}
	attr, err := fs.client.GetAttr(r, ino)
	if err != nil {
		return r.status(err)
	}
	if attr.Nlink == 0 {
		return gofuse.Status(dfs.ESTALE)
	}
	if fs.fillEntry(out, entry{}, &attr); isRoute(node) {
		out.NodeId = node
	}
	return gofuse.OK
}

// Forget notes that the kernel has forgotten an inode.
func (fs *fileSystem) Forget(nodeid, nlookup uint64) {
	if isStandIn(nodeid) { // the kernel gets each once
		fs.places.forget(nodeid)
		return
	}
	fs.lookups.Forgotten(fs.ino(nodeid), nlookup)
	if fs.lookups.Of(fs.ino(nodeid)).Times() == 0 {
		fs.views.Forget(fs.ino(nodeid))
		fs.folders.Forget(fs.ino(nodeid))
		fs.kernel.replays.Forget(fs.ino(nodeid))
		fs.places.forget(nodeid)
	} else if isRoute(nodeid) { // the kernel knows the folder by another route too
		fs.places.forget(nodeid)
	}
	fs.client.Forget(fs.ino(nodeid))
}
