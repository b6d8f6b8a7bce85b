package fuse

import (
	"context"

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
	if awaitsRate[r.kind] {
		_ = r.fs.client.Rates().Own().Take(r, allowance.Operations, 0, nil)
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
