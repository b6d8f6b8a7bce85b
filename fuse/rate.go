package fuse

import (
	"context"
	"maps"
	"slices"

	"dfs/fuse/internal/caller"
	"dfs/internal/protocol/allowance"
)

var _ allowance.Program = (*request)(nil)

// awaitsRate has the requests that wait for the limit of operations when they begin. Reads and writes wait in the client. The
// others never wait: they end what a program has begun, and other mounts may be waiting for that.
var awaitsRate = [opCount]bool{
	opLookup: true, opGetAttr: true, opStatx: true, opSetAttr: true, opReadlink: true, opSymlink: true, opMknod: true, opMkdir: true,
	opUnlink: true, opRmdir: true, opRename: true, opLink: true, opOpen: true, opCreate: true, opTmpfile: true, opOpenDir: true,
	opReadDir: true, opReadDirPlus: true, opStatFS: true, opGetXattr: true, opSetXattr: true, opListXattr: true, opRemoveXattr: true,
	opFallocate: true, opCopyFileRange: true,
}

// awaitRate waits until the mount's earlier operations are paid for. It fails only when the mount ends, and then so does the request.
func (r *request) awaitRate() {
	account := r.fs.client.Rates().Own()
	if account == nil || !awaitsRate[r.kind] {
		return
	}
	if locksFile[r.kind] && account.Saved(allowance.Operations) < 0 {
		r.fs.endWritesOf(r.pid)
	}
	_ = account.Take(r, allowance.Operations, 0, nil)
}

// locksFile has the requests that may hold the kernel's lock on a file. The next write asks for an extended attribute under it.
var locksFile = [opCount]bool{
	opGetXattr: true, opSetXattr: true, opRemoveXattr: true, opSetAttr: true, opFallocate: true, opCopyFileRange: true,
	opUnlink: true, opRename: true, opLink: true,
}

// endWritesOf notes that a thread is in no write any more. Else a recall would need the file's lock to learn that.
func (fs *fileSystem) endWritesOf(thread uint32) {
	fs.mu.RLock()
	handles := slices.Collect(maps.Values(fs.files))
	fs.mu.RUnlock()
	for _, h := range handles {
		h.endWrite(thread)
	}
}

// BeginWait implements allowance.Program.
func (r *request) BeginWait() context.Context {
	r.fs.readers.Waits()
	return r.fs.base
}

// Urge implements allowance.Program. It looks for signals itself, because the kernel reports none for read-ahead and O_DIRECT.
func (r *request) Urge() allowance.Urge {
	switch visible := caller.IsVisible(r.pid); {
	case r.fs.yielding.Load(): // the next process of the mount waits for this request
		return allowance.Passes
	case visible && caller.GraceAfterSignal(r.pid) <= caller.AskedGrace:
		return allowance.Stops
	case visible:
		return allowance.Waits
	}
	select {
	case <-r.interrupt: // the signal may be a harmless one, for which no call must fail
		return allowance.Passes
	default:
		return allowance.Waits
	}
}
