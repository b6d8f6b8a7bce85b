package client

import (
	"context"

	"dfs"
	"dfs/client/internal/lease"
)

// CacheAttr caches attributes that the leader has sent. It drops the extents if they are of another
// version of the file.
//
// +checklocks:in.mu
func (in *inode) cacheAttr(attr *dfs.Attr) {
	if in.cached && attr.Btime != in.attr.Btime && !in.ino.IsHidden() && !in.fs.leases.Valid() {
		return // another file: see checkHistory
	}
	if in.cached && attr.Change < in.attr.Change {
		return // a reply that came late
	}
	if in.cached && attr.Change != in.attr.Change {
		in.extents.Reset()
		in.checkPages(attr)
	}
	in.attr, in.cached = *attr, true
	in.setBase()
}

// setBase makes the cached version the base version. Under valid leases no other client has changed
// the file.
//
// +checklocks:in.mu
func (in *inode) setBase() {
	if !in.data.Shown() || in.fs.leases.Valid() {
		in.data.Base = in.attr.Change
		in.noteFile(false)
	}
}

// small reports whether the client may request the file's extents together with its neighbours'.
func (in *inode) small() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.cached && in.attr.Size <= lease.SmallBytes
}

// size is the file's size with uncommitted bytes.
//
// +checklocks:in.mu
func (in *inode) size() int64 { return max(int64(in.attr.Size), in.data.End) }

// overlay returns the attributes with uncommitted bytes and reads.
//
// +checklocks:in.mu
func (in *inode) overlay() dfs.Attr {
	attr := in.attr
	in.data.Overlay(&attr)
	return in.fs.atimes.With(attr)
}

// cacheLeased caches attributes that were cached under a lease. The extents stay if that lease
// covers them: no other client has changed the bytes since.
//
// +checklocks:in.mu
func (in *inode) cacheLeased(attr *dfs.Attr) {
	if !in.cached || attr.Change > in.attr.Change {
		if !in.fs.leases.Covers(in.ino, in.extentsTime) {
			in.extents.Reset()
		}
		in.checkPages(attr)
		in.attr, in.cached = *attr, true
		in.setBase()
	}
}

// invalidate drops the extents, because the lease on them is gone.
func (in *inode) invalidate() {
	in.mu.Lock()
	in.extents.Reset()
	in.mu.Unlock()
}

// NoteAttr caches attributes that the leader has sent, if the inode is open or has uncommitted
// bytes.
func (fs *FS) noteAttr(attr dfs.Attr) {
	fs.withUncommitted(fs.leases.Now(), attr, (*inode).cacheAttr)
}

// show returns attributes for a program, with uncommitted bytes. It asks the leader again if they
// are not certain.
func (fs *FS) show(ctx context.Context, at lease.RequestTime, attr dfs.Attr, cache func(*inode, *dfs.Attr)) (dfs.Attr, error) {
	shown, certain := fs.withUncommitted(at, attr, cache)
	if !certain {
		return fs.GetAttr(ctx, attr.Ino)
	}
	return shown, nil
}

// changed is show for a caller that has changed the inode: it returns no error.
func (fs *FS) changed(ctx context.Context, at lease.RequestTime, attr dfs.Attr, cache func(*inode, *dfs.Attr)) dfs.Attr {
	shown, certain := fs.withUncommitted(at, attr, cache)
	if !certain && fs.leases.Valid() { // else the kernel asks again, too
		if now, err := fs.GetAttr(ctx, attr.Ino); err == nil {
			return now
		}
	}
	return shown
}

// withUncommitted adds uncommitted bytes to attributes that were cached or requested at that time.
// Before, it calls cache under inode.mu: inode.cacheAttr for attributes from the leader,
// inode.cacheLeased for those from memory.
//
// certain says that the result has all bytes that were written before, and that inode.certain
// holds.
func (fs *FS) withUncommitted(at lease.RequestTime, attr dfs.Attr, cache func(*inode, *dfs.Attr)) (_ dfs.Attr, certain bool) {
	if !attr.IsFile() {
		return fs.atimes.With(attr), true
	}
	fs.files.mu.RLock()
	in := fs.files.inodes[attr.Ino]
	fs.files.mu.RUnlock()
	if in == nil {
		// Bytes that were uncommitted then may have been committed and forgotten since.
		return fs.atimes.With(attr), !fs.leases.CommittedSince(attr.Ino, at)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	cache(in, &attr)
	return in.overlay(), in.certain()
}

// certain reports whether uncommitted bytes may be shown: no other client has changed the file
// since they were written. Callers check it after they have the attributes, because the leader's
// reply may take longer than the leases are valid.
//
// +checklocks:in.mu
func (in *inode) certain() bool {
	return !in.data.Shown() || in.fs.leases.Valid()
}

// tracksFrom is the fsync of a file after which its records carry intents: most files are synced
// once.
const tracksFrom = 2
