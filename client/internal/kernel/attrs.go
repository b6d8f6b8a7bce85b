package kernel

import (
	"time"

	"dfs"
	"dfs/client/internal/lease"
)

// Invalidate makes the kernel ask for attributes again, and with folders for listings too.
func (k *Cache) Invalidate(folders bool, inos ...dfs.Ino) {
	if i := k.invalidator.Load(); i != nil {
		(*i).Invalidate(inos, folders)
	}
}

// CacheFor is client.FS.CacheFor.
func (k *Cache) CacheFor(ino dfs.Ino) time.Duration {
	l := k.leases
	if !k.Present() {
		return 0
	}
	return lease.With(l, func() time.Duration {
		n := l.Entry(ino)
		if n == nil || n.Recalled() || n.Busy > 0 || n.Ranges != nil {
			return 0
		}
		return l.Remaining()
	})
}

// Tell is client.FS.Tell.
func (k *Cache) Tell(a *dfs.Attr) time.Duration {
	l := k.leases
	if !k.Present() {
		return 0
	}
	return lease.With(l, func() time.Duration {
		n := l.Entry(a.Ino)
		if n == nil || n.Recalled() || n.Busy > 0 || !n.Cached || a.Change < n.Attr.Change {
			return 0
		}
		n.ShownMtime = a.Mtime
		return l.Remaining()
	})
}

// Outdated is client.FS.Outdated.
func (k *Cache) Outdated(a *dfs.Attr) bool {
	l := k.leases
	return lease.With(l, func() bool {
		n := l.Entry(a.Ino)
		return n != nil && a.Change < n.Attr.Change
	})
}

// OwnPages is client.FS.OwnPages.
func (k *Cache) OwnPages(a *dfs.Attr, read bool) (shown dfs.Time, own bool) {
	l := k.leases
	if !k.Present() || !l.Valid() {
		return dfs.Time{}, false
	}
	l.With(func() {
		n := l.Entry(a.Ino)
		if n == nil || !n.Own || n.Recalled() {
			return
		}
		shown, own = n.ShownMtime, n.CountAsks(a.Mtime, read) <= a.Size/askedBytes
	})
	return shown, own
}

// askedBytes is how many bytes the kernel can request, and copy, in the time of one question.
const askedBytes = 128 << 10

// SetOwn notes that this client has made or emptied a file, with these attributes as the result. If
// they are still cached, nothing else has happened to the file.
func (k *Cache) SetOwn(attr *dfs.Attr) {
	l := k.leases
	l.With(func() {
		if n := l.Entry(attr.Ino); n != nil && n.Cached && !n.Recalled() && n.Attr.Change == attr.Change && attr.Size == 0 {
			n.Own = true
		}
	})
}

// Disown notes that the kernel may have other bytes of the file than the leader: a write was lost,
// or bypassed the kernel's pages.
func (k *Cache) Disown(ino dfs.Ino) {
	l := k.leases
	l.With(func() {
		if n := l.Entry(ino); n != nil {
			n.Own, n.Opened, n.Bypassed = false, false, true
		}
		k.KeptPages.doubt(ino)
	})
}

// KeepPages is client.FS.KeepPages.
func (k *Cache) KeepPages(ino dfs.Ino) bool {
	l := k.leases
	if !k.Present() || !l.Valid() {
		return false
	}
	return lease.With(l, func() bool {
		n := l.Entry(ino)
		if n == nil || n.Recalled() {
			return false
		}
		return k.KeptPages.open(n)
	})
}

// Grow calls raise if the kernel's size of a file may be behind: once for a lease, because the kernel knows its own writes.
// It does not after a write that has bypassed the pages, when the last one may still have zeros behind the old end.
func (k *Cache) Grow(a *dfs.Attr, raise func() bool) {
	l := k.leases
	var n *lease.Entry
	var needless, current bool
	l.With(func() {
		n = l.Entry(a.Ino)
		covered := n != nil && n.Ranges == nil && l.WasValid()
		needless, current = covered && (n.Own || n.Sized || n.Bypassed), covered && n.Cached && a.Change >= n.Attr.Change
	})
	if !needless && raise() && current {
		l.With(func() { n.Sized = true })
	}
}
