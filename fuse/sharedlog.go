package fuse

import (
	"context"

	"dfs"
	"dfs/internal/procfs"
)

// The kernel takes the offset of an append from its cached size, then asks for the file's capability, and then copies the
// bytes into its page. If a reply raises the size in between, readers would find the local record in place of another
// mount's, until the client has dropped that page. So while the file is longer than the last local write has left it,
// reads and appends exclude each other. The request for the capability tells the mount that an append has begun.

// isTailed reports whether programs here both read a file and append to it.
func (fs *fileSystem) isTailed(ino dfs.Ino) bool {
	use := fs.client.OpenFiles().UseOf(ino)
	return use.Read && use.Appended
}

// beginAppend waits for the reads under way, and makes later ones ask first.
func (r *request) beginAppend(ino dfs.Ino) {
	if !r.fs.client.OpenFiles().UseOf(ino).Appended || !r.fs.views.BeginAppend(ino, r.pid) || !r.fs.isTailed(ino) {
		return
	}
	r.fs.invalidateAttr(ino)
	ctx, cancel := context.WithTimeout(r, callPatience)
	defer cancel()
	r.fs.kernel.tailers.WaitUnless(ctx, ino, outsideRead)
}

// awaitAppend holds back a file's attributes until the append under way has returned. The kernel then discards them.
func (r *request) awaitAppend(ino dfs.Ino) {
	if _, outgrown := r.fs.views.LatestAppend(ino); !outgrown || !r.fs.isTailed(ino) {
		return
	}
	ctx, cancel := context.WithTimeout(r, callPatience)
	defer cancel()
	for {
		if r.pid != 0 && procfs.IsOurs() {
			r.fs.kernel.tailers.Add(r.pid, r.unique, ino) // first, so that an append which begins from here on finds it
		}
		call, _ := r.fs.views.LatestAppend(ino)
		if !call.Begun || call.Thread == r.pid && r.pid != 0 || ctx.Err() != nil {
			return
		}
		r.fs.kernel.tailers.Remove(r.pid)
		r.fs.passLock(ctx, r.fs.node(ino))
		r.fs.views.EndAppend(ino, call)
	}
}
