package client

import (
	"context"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// keptPages knows which bytes the kernel has in the pages of files, also when their leases have ended. It has an entry
// for each file that a program has opened, until the kernel forgets the inode. See docs/internals/kernel-cache.md.
//
// leases.mu guards it.
type keptPages struct {
	files  map[dfs.Ino]keptFile
	leased map[dfs.Ino]uint64 // the serials of page leases: the leader recalls one before the bytes change
	spared map[dfs.Ino]uint64 // open files whose pages stay while the client attaches to a new leader, with leases.round
}

// keptFile is what is known of the pages of one file.
type keptFile struct {
	written uint64 // the pages are valid while Attr.Written has this value; 0: unknown
	fresh   bool   // they are valid under the next lease: the kernel has dropped them, or a page lease covers them
}

// Bounds of keeping pages.
const (
	keptBytes     = 256 << 10              // from this size on, pages are worth a wait or a second recall
	keptWait      = 500 * time.Millisecond // of an open for the lease that lets the pages stay
	pageLeasesMax = 4 << 10                // above it, the client returns the page leases on closed files
	sparedMax     = 32 << 10               // open files that the client asks a new leader to lease again
)

// set replaces the entry of a file.
func (k *keptPages) set(ino dfs.Ino, f keptFile) {
	if k.files == nil {
		k.files = map[dfs.Ino]keptFile{}
	}
	k.files[ino] = f
}

// update changes the entry of a file, if it has one.
func (k *keptPages) update(ino dfs.Ino, change func(*keptFile)) {
	if f, has := k.files[ino]; has {
		change(&f)
		k.files[ino] = f
	}
}

// valid reports whether the pages have the bytes that the file has under a lease.
func (k *keptPages) valid(n *cachedInode) bool {
	f := k.files[n.ino]
	return n.opened || f.fresh || n.cached && f.written != 0 && f.written == n.attr.Written
}

// open reports whether the kernel may keep the pages over an open under a valid lease. If not, it drops them. So they are
// valid afterwards in both cases.
func (k *keptPages) open(n *cachedInode) (keep bool) {
	keep, n.opened = k.valid(n), true
	if n.leaf {
		k.set(n.ino, keptFile{written: k.files[n.ino].written})
		k.note(n)
	}
	return keep
}

// note takes over the version of valid pages. The lease must be valid: an expired one may have newer attributes than pages.
func (k *keptPages) note(n *cachedInode) {
	if n.cached && k.valid(n) {
		k.update(n.ino, func(f *keptFile) { f.written = n.attr.Written })
	}
}

// end is called before a lease goes. It ends the page lease too, which has become that lease.
func (k *keptPages) end(n *cachedInode, valid bool) {
	if valid {
		k.note(n)
	}
	k.release(n.ino, false)
}

// release ends a page lease. dropped says that the kernel has no pages of the file.
func (k *keptPages) release(ino dfs.Ino, dropped bool) {
	delete(k.leased, ino)
	k.update(ino, func(f *keptFile) { f.fresh = dropped })
}

// hold begins a page lease on valid pages.
func (k *keptPages) hold(ino dfs.Ino, serial uint64, valid bool) {
	if k.leased == nil {
		k.leased = map[dfs.Ino]uint64{}
	}
	k.leased[ino] = serial
	k.update(ino, func(f *keptFile) { f.fresh = valid })
}

// guarded reports whether the kernel may show pages of a file in mappings although the client has no lease on its attributes.
func (k *keptPages) guarded(ino dfs.Ino) bool { return k.leased[ino] != 0 || k.spared[ino] != 0 }

// doubt notes that the pages may have other bytes than any version of the file.
func (k *keptPages) doubt(ino dfs.Ino) { k.update(ino, func(f *keptFile) { *f = keptFile{} }) }

// endAll is called when all leases go. Only the versions stay.
func (k *keptPages) endAll() {
	k.leased = nil
	for ino, f := range k.files {
		if f.fresh {
			k.files[ino] = keptFile{written: f.written}
		}
	}
}

// doubtAll drops all versions. After a restore of the metadata, the same version may stand for other bytes.
func (k *keptPages) doubtAll() {
	for ino := range k.files {
		k.files[ino] = keptFile{}
	}
}

// forget drops what is known of a closed file. The caller returns the result to the leader.
func (k *keptPages) forget(ino dfs.Ino) (back []*metapb.Returned) {
	if serial := k.leased[ino]; serial != 0 {
		back = append(back, &metapb.Returned{Ino: uint64(ino), Serial: serial})
	}
	delete(k.leased, ino)
	if delete(k.files, ino); len(k.files) == 0 {
		k.files = nil // a map never shrinks
	}
	return back
}

// forgetPages is called when the kernel has forgotten an inode, and its pages with it.
func forgetPages(fs *FS, ino dfs.Ino) {
	fs.files.mu.RLock() // no program may open the file meanwhile
	defer fs.files.mu.RUnlock()
	if in := fs.files.inodes[ino]; in != nil && in.opens > 0 {
		return
	}
	l := fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	back := fs.kernel.keptPages.forget(ino)
	if l.entry(ino) == nil {
		l.evicted = append(l.evicted, back...)
	}
}

// trimPageLeases ends the page leases on closed files if there are too many. The caller returns the result to the leader.
func trimPageLeases(fs *FS) (back []*metapb.Returned) {
	fs.files.mu.RLock() // no program may open a file meanwhile
	defer fs.files.mu.RUnlock()
	l := fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	for ino, serial := range fs.kernel.keptPages.leased {
		if len(fs.kernel.keptPages.leased) <= pageLeasesMax {
			break
		}
		if fs.files.inodes[ino] == nil && l.entry(ino) == nil {
			fs.kernel.keptPages.release(ino, false)
			back = append(back, &metapb.Returned{Ino: uint64(ino), Serial: serial})
		}
	}
	return back
}

// KeepPages is FS.KeepPages for a file that has just been opened. If the pages of a large file may be valid, it waits a
// moment for a lease: another client may be changing the attributes.
func (f *File) KeepPages(ctx context.Context) bool {
	in := f.in
	for end, asked := time.Now().Add(keptWait), 0; in.pagesAwaitLease() && time.Now().Before(end); asked++ {
		if asked > 0 && pauseFor(ctx, coverPause) != nil {
			break
		}
		if _, err := in.fs.GetAttr(ctx, in.ino); err != nil {
			break
		}
	}
	return in.fs.KeepPages(in.ino)
}

// pagesAwaitLease reports whether only a lease is missing for the pages of a large file to stay.
func (in *inode) pagesAwaitLease() bool {
	in.mu.Lock()
	size, written := in.attr.Size, in.attr.Written
	in.mu.Unlock()
	l := in.fs.leases
	if size < keptBytes || in.fs.cfg.Atime == StrictAtime || in.ino.IsHidden() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n, f := l.entry(in.ino), in.fs.kernel.keptPages.files[in.ino]
	if n != nil && !n.recalled() && (n.cached || n.opened) && l.valid() {
		return false
	}
	return n != nil && n.opened || in.fs.kernel.keptPages.leased[in.ino] != 0 || f.written == written
}

// sparePages notes that the pages of an open file stay while the client attaches to a new leader. It reports false if they cannot.
func (in *inode) sparePages() bool {
	if in.mapped(true) {
		return false // the kernel sends what programs have stored only when it drops the pages
	}
	l := in.fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	k := &in.fs.kernel.keptPages
	if k.files[in.ino].written == 0 || len(k.spared) >= sparedMax && k.spared[in.ino] == 0 {
		return false
	}
	if k.spared == nil {
		k.spared = map[dfs.Ino]uint64{}
	}
	k.spared[in.ino] = l.round
	return true
}

// checkSpared is called when the client has attached to a new leader. It drops the spared pages of each file that the
// leader has not leased again, or whose bytes have changed.
func checkSpared(fs *FS, granted []*metapb.Lease) {
	l := fs.leases
	covered := map[dfs.Ino]bool{}
	for _, g := range granted {
		covered[dfs.Ino(g.Ino)] = true
	}
	var first, last []dfs.Ino // files without a lease come first, because other clients may change them at once
	l.mu.Lock()
	round := l.round
	for ino := range fs.kernel.keptPages.spared {
		if covered[ino] = covered[ino] && l.entry(ino) != nil; covered[ino] {
			last = append(last, ino)
		} else {
			first = append(first, ino)
		}
	}
	l.mu.Unlock()
	if len(first)+len(last) == 0 {
		return
	}
	fs.life.wg.Go(func() {
		for _, ino := range append(first, last...) {
			if in := fs.find(ino); in != nil {
				if !covered[ino] || !in.pagesAreCurrent() {
					fs.kernel.dropPages(&in.pages, everything, dropDetach)
				}
				in.release()
			}
			l.mu.Lock()
			if fs.kernel.keptPages.spared[ino] <= round {
				delete(fs.kernel.keptPages.spared, ino)
			}
			l.mu.Unlock()
		}
	})
}

// pagesAreCurrent compares the version of the pages with that of the file.
func (in *inode) pagesAreCurrent() bool {
	l := in.fs.leases
	l.mu.Lock()
	written := in.fs.kernel.keptPages.files[in.ino].written
	l.mu.Unlock()
	attr, err := in.fs.GetAttr(in.fs.ctx, in.ino)
	return err == nil && attr.Written == written
}
