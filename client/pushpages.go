package client

import (
	"dfs"
	"dfs/rpc"
)

// pushBytes is the size of the largest file that the kernel gets with its open.
const pushBytes = 128 << 10

// PushPages calls store with all bytes of a small file that a program has just opened to read, if the client has them in
// memory. It returns the result of store, else false. So the kernel needs no request to read the file.
//
// store may lock the file's pages in the kernel, because no other File is open. The caller must answer no other open of the
// file meanwhile.
func (f *File) PushPages(store func([]byte) bool) bool {
	in := f.in
	size := f.KnownSize()
	if !usePushPages.on() || size == 0 || size > pushBytes || f.flags&(flagAccess|flagDirect) != flagRead || in.fs.cfg.Atime == StrictAtime {
		return false
	}
	if attr, _ := in.fs.cachedAttr(in.ino); in.fs.cfg.Atime == Relatime && in.fs.cfg.Restrict&dfs.ReadOnly == 0 && attr.AtimeDue(in.fs.time()) {
		return false // the kernel would ask for the new access time in place of the bytes
	}
	select {
	case in.writing <- struct{}{}: // stored bytes would undo a truncation
		defer in.unlockWriting()
	default:
		return false
	}
	u := &pageUse{span: span{0, size}}
	if !in.beginPush(u) {
		return false
	}
	defer in.fs.kernel.leavePages(&in.pages, u)
	var own requested
	in.useCachedExtents(0, &own)
	p := rpc.Alloc(int(size))
	defer rpc.Free(p)
	attr, known := in.fs.cachedAttr(in.ino)
	in.mu.Lock()
	_, parts, missing := in.planLocked(p, 0, &own)
	whole := known && attr.Change == in.attr.Change && missing < 0 && in.size() == size && in.data.empty()
	in.mu.Unlock()
	return whole && in.fs.fetcher.Cached(parts) && store(p)
}

// beginPush makes a recall wait until leavePages. It fails without a lease, and beside another File.
func (in *inode) beginPush(u *pageUse) bool {
	in.fs.files.mu.RLock()
	defer in.fs.files.mu.RUnlock()
	l := in.fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(in.ino)
	if in.opens != 1 || n == nil || n.recalled() || !l.valid() {
		return false
	}
	u.cover(n, l.round, pageFirm)
	in.pages.add(u)
	return true
}
