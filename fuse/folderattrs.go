package fuse

import (
	"time"

	"dfs"
	"dfs/fuse/internal/view"
)

// changesNames has the requests that change names in their node.
var changesNames = [opCount]bool{
	opSymlink: true, opMknod: true, opMkdir: true, opUnlink: true, opRmdir: true, opRename: true, opLink: true, opCreate: true,
}

// folderChanged is called before a thread gets the reply to a change of names.
func (fs *fileSystem) folderChanged(ino dfs.Ino, thread uint32) {
	if fs.folders.Outdate(ino, thread) {
		fs.invalidateAttr(ino)
	}
}

// askAgain makes the kernel request the attributes of a folder in each call that passes it, for a while.
func (fs *fileSystem) askAgain(node uint64, d time.Duration) {
	ino := fs.ino(node)
	fs.folders.Withhold(ino, d)
	if fs.trust(ino) == view.Sure { // else the kernel has kept none
		fs.invalidateAttr(ino)
	}
}
