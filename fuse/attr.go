package fuse

import (
	"dfs"
	"dfs/fuse/internal/view"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// blockBytes is st_blksize, the best size of a program's requests. The C library's stdio uses it
// for its buffers, and each request less saves a round trip to the kernel.
const blockBytes = 64 << 10

// fillAttr fills in what stat(2) returns.
func fillAttr(out *gofuse.Attr, a *dfs.Attr) {
	*out = gofuse.Attr{
		Ino:       uint64(a.Ino),
		Size:      a.Size,
		Blocks:    a.Blocks(),
		Atime:     uint64(a.Atime.Sec),
		Mtime:     uint64(a.Mtime.Sec),
		Ctime:     uint64(a.Ctime.Sec),
		Atimensec: a.Atime.Nsec,
		Mtimensec: a.Mtime.Nsec,
		Ctimensec: a.Ctime.Nsec,
		Mode:      a.Mode,
		Nlink:     a.Nlink,
		Owner:     gofuse.Owner{Uid: a.UID, Gid: a.GID},
		Rdev:      a.Rdev,
		Blksize:   blockBytes,
	}
}

// fillMade replies to a request that has made or listed a name: the kernel holds the folder's lock
// until it has the reply. lease is the one under which the client knows the name: see
// client.FS.TellName.
func (fs *fileSystem) fillMade(out *gofuse.EntryOut, folder uint64, name string, a *dfs.Attr, lease uint64) {
	fs.fillEntry(out, entry{folder, name}, a)
	fs.client.Activity().Named(a.Ino, fs.ino(folder), name)
	fs.keepName(out, folder, name, a.Ino, lease, nil)
}

// fillEntry fills in an inode, and reports whether the kernel may know it already. e is empty for a lookup by handle.
func (fs *fileSystem) fillEntry(out *gofuse.EntryOut, e entry, a *dfs.Attr) (again bool) {
	again = fs.lookups.Add(a.Ino, e.name) // before the reply: an invalidation from here on waits until the kernel knows the inode
	fs.kernel.replays.Given(fs.ino(e.folder), e.name, a)
	out.NodeId = fs.node(a.Ino)
	if a.IsDir() && e.folder != 0 {
		if a.Ino.IsHidden() {
			out.NodeId = fs.routeTo(e, a.Ino)
		}
		fs.places.tell(out.NodeId, e, false)
	}
	out.Generation = 0 // inode numbers are never reused, except in the slot of a removed snapshot
	if a.Ino.InSnapshot() {
		out.Generation = a.Change
		fs.unveil(a)
	} else if a.IsDir() {
		out.Generation = fs.places.turn(out.NodeId, false)
	}
	fillAttr(&out.Attr, a)
	out.SetAttrTimeout(fs.keepFor(a, view.Request{Certain: !again && !fs.views.Knows(a.Ino)}))
	return again
}
