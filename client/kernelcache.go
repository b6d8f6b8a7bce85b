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
func (fs *FS) SetInvalidator(i Invalidator) { fs.kernel.connect(i) }

func (k *kernelCache) invalidateKernel(folders bool, inos ...dfs.Ino) {
	if i := k.invalidator.Load(); i != nil {
		(*i).Invalidate(inos, folders)
	}
}

// CacheFor returns how long the kernel may cache attributes of an inode, unless the Invalidator
// hears otherwise.
func (fs *FS) CacheFor(ino dfs.Ino) time.Duration {
	return fs.kernel.cacheFor(ino)
}

// cacheFor is client.FS.CacheFor.
func (k *kernelCache) cacheFor(ino dfs.Ino) time.Duration {
	l := k.leases
	if !k.present() {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(ino)
	if n == nil || n.recalled() || n.busy > 0 || n.stripes != nil {
		return 0
	}
	return l.remaining()
}

// Tell is CacheFor for attributes that the kernel is about to get. It notes the mtime.
func (fs *FS) Tell(a *dfs.Attr) time.Duration {
	return fs.kernel.tell(a)
}

// tell is client.FS.Tell.
func (k *kernelCache) tell(a *dfs.Attr) time.Duration {
	l := k.leases
	if !k.present() {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(a.Ino)
	if n == nil || n.recalled() || n.busy > 0 || !n.cached || a.Change < n.attr.Change {
		return 0
	}
	n.shownMtime = a.Mtime
	return l.remaining()
}

// Outdated reports whether this client has changed an inode since it had these attributes.
func (fs *FS) Outdated(a *dfs.Attr) bool {
	return fs.kernel.outdated(a)
}

// outdated is client.FS.Outdated.
func (k *kernelCache) outdated(a *dfs.Attr) bool {
	l := k.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(a.Ino)
	return n != nil && a.Change < n.attr.Change
}

// OwnPages reports whether the kernel's size and bytes of a file are valid although its attributes
// are old. They are if every change of the file came through this kernel. shown is the mtime that
// the kernel was sent last.
//
// With old attributes, the kernel asks at each read. After as many questions as it takes to read
// the file again, OwnPages reports false, until the file changes again.
func (fs *FS) OwnPages(a *dfs.Attr, read bool) (shown dfs.Time, own bool) {
	return fs.kernel.ownPages(a, read)
}

// ownPages is client.FS.OwnPages.
func (k *kernelCache) ownPages(a *dfs.Attr, read bool) (shown dfs.Time, own bool) {
	l := k.leases
	if !k.present() || !l.valid() {
		return dfs.Time{}, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(a.Ino)
	if n == nil || !n.own || n.recalled() {
		return dfs.Time{}, false
	}
	if n.asksOf != a.Mtime {
		n.asks, n.asksOf = 0, a.Mtime
	}
	if read {
		n.asks++
	}
	return n.shownMtime, n.asks <= a.Size/askedBytes
}

// askedBytes is how many bytes the kernel can request, and copy, in the time of one question.
const askedBytes = 128 << 10

// setOwn notes that this client has made or emptied a file, with these attributes as the result. If
// they are still cached, nothing else has happened to the file.
func (k *kernelCache) setOwn(attr *dfs.Attr) {
	l := k.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.entry(attr.Ino); n != nil && n.cached && !n.recalled() && n.attr.Change == attr.Change && attr.Size == 0 {
		n.own = true
	}
}

// disown notes that the kernel may have other bytes of the file than the leader: a write was lost,
// or bypassed the kernel's pages.
func (k *kernelCache) disown(ino dfs.Ino) {
	l := k.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.entry(ino); n != nil {
		n.own, n.opened = false, false
	}
	k.keptPages.doubt(ino)
}

// KeepPages reports, when a file or folder is opened, whether the kernel may keep its pages. It may
// if it has read them since the first open under the current lease, or if the bytes of the file are
// the same as when it read them. With StrictAtime it may not, because it does not report reads from
// its pages. Forget ends what the client notes for this.
func (fs *FS) KeepPages(ino dfs.Ino) bool {
	return fs.cfg.Atime != StrictAtime && fs.kernel.keepPages(ino)
}

// keepPages is client.FS.KeepPages.
func (k *kernelCache) keepPages(ino dfs.Ino) bool {
	l := k.leases
	if !k.present() || !l.valid() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(ino)
	if n == nil || n.recalled() {
		return false
	}
	return k.keptPages.open(n)
}
