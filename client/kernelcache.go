package client

import (
	"context"
	"time"

	"dfs"
)

// Invalidator makes the kernel forget what it has cached.
type Invalidator interface {
	// Invalidate makes the kernel request attributes again and, if there may be folders among the
	// inodes, listings and names. It does not block. The kernel requests bytes of files again when
	// it finds by the attributes that they have changed.
	Invalidate(inos []dfs.Ino, folders bool)

	// DropPages makes the kernel drop the pages of a file that overlap n bytes from off on, or all
	// from there if n is negative. The kernel sends what programs have stored in them: WriteMapped
	// must run meanwhile, and so must other requests that have a page locked. DropPages returns
	// when the pages are gone. If ctx ends first it returns at once, and the kernel may continue.
	DropPages(ctx context.Context, ino dfs.Ino, off, n int64)
}

// SetInvalidator sets the Invalidator. Before that, the kernel must cache nothing.
func (fs *FS) SetInvalidator(i Invalidator) { fs.kernel.Connect(i) }

// CacheFor returns how long the kernel may cache attributes of an inode, unless the Invalidator
// hears otherwise.
func (fs *FS) CacheFor(ino dfs.Ino) time.Duration {
	return fs.kernel.CacheFor(ino)
}

// Tell is CacheFor for attributes that the kernel is about to get. It notes the mtime.
func (fs *FS) Tell(a *dfs.Attr) time.Duration {
	return fs.kernel.Tell(a)
}

// Outdated reports whether this client has changed an inode since it had these attributes.
func (fs *FS) Outdated(a *dfs.Attr) bool {
	return fs.kernel.Outdated(a)
}

// OwnPages reports whether the kernel's size and bytes of a file are valid although its attributes
// are old. They are if every change of the file came through this kernel. shown is the mtime that
// the kernel was sent last.
//
// With old attributes, the kernel asks at each read. After as many questions as it takes to read
// the file again, OwnPages reports false, until the file changes again.
func (fs *FS) OwnPages(a *dfs.Attr, read bool) (shown dfs.Time, own bool) {
	return fs.kernel.OwnPages(a, read)
}

// KeepPages reports, when a file or folder is opened, whether the kernel may keep its pages. It may
// if it has read them since the first open under the current lease, or if the bytes of the file are
// the same as when it read them. With StrictAtime it may not, because it does not report reads from
// its pages. Forget ends what the client notes for this.
func (fs *FS) KeepPages(ino dfs.Ino) bool {
	return fs.cfg.Atime != StrictAtime && fs.kernel.KeepPages(ino)
}
