package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/internal/data"
	"dfs/client/internal/kernel"
	"dfs/client/internal/lease"
	"dfs/client/internal/loss"
	"dfs/client/internal/quota"
	"dfs/internal/protocol/access"
	"dfs/internal/receipt"
)

// memoryPause is how often a write that waits for memory checks whether the servers have room.
const memoryPause = 200 * time.Millisecond

// Write writes a copy of p at off, or at the end of the file if it is open with O_APPEND. With
// O_SYNC or O_DSYNC the bytes are durable when it returns.
func (f *File) Write(ctx context.Context, p []byte, off int64) (int, error) {
	return f.WritePart(ctx, p, off, nil)
}

// WritePart is Write for a part of a larger write. No other client sees the file until the next
// write to it, until more returns false, or until 2 s have passed. With nil it is the last
// part.
func (f *File) WritePart(ctx context.Context, p []byte, off int64, goesOn func() bool) (int, error) {
	return f.WriteWith(ctx, p, off, WriteOptions{Append: f.flags&flagAppend != 0, Direct: f.flags&flagDirect != 0, KillSuid: f.cred.UID != 0, GoesOn: goesOn})
}

// WriteOptions says how one write is made. A program can change most flags of an open file, so each request of a kernel
// has its own.
type WriteOptions struct {
	Append   bool // the bytes go to the end of the file; the offset is where the kernel takes that to be
	Direct   bool // the kernel keeps no pages of the bytes
	Sync     bool // the bytes are durable when the write returns
	KillSuid bool // the write clears setuid and setgid

	GoesOn func() bool  // as in WritePart
	Length func() int64 // for a first part: the bytes of the whole write, or 0 if that is unknown; may be nil
	Begins bool         // this is no further part of the last write, whatever the GoesOn of that one says

	// Overtaken is for a part of an append that arrives late. It is the length of the later parts, which this File has
	// appended already. They move behind this one.
	Overtaken int64
}

// WriteWith is Write with options in place of O_APPEND and O_DIRECT of the open. O_SYNC and O_DSYNC of the open still count.
func (f *File) WriteWith(ctx context.Context, p []byte, off int64, w WriteOptions) (int, error) {
	if f.flags&flagAccess == flagRead {
		return 0, dfs.EBADF
	}
	if f.in.fs.cfg.Restrict&dfs.ReadOnly != 0 {
		return 0, dfs.EROFS
	}
	if len(p) == 0 {
		return 0, nil
	}
	f.flushed.Store(false)
	in := f.in
	u := &kernel.PageUse{Span: data.Span{From: off, To: off + int64(len(p))}, Kind: kernel.PageWrite}
	if !w.Direct && in.fs.kernel.Present() {
		in.fs.kernel.EnterPages(&in.pages, u)
		defer in.fs.kernel.LeavePages(&in.pages, u)
	}
	if err := in.awaitWrite(ctx, len(p), w.Begins); err != nil {
		return 0, err
	}
	if err := in.lockWriting(ctx); err != nil {
		return 0, err
	}
	if w.Begins {
		in.fs.leases.EndParts(nil, in.ino)
	}
	if w.Direct {
		in.fs.kernel.Disown(in.ino) // the kernel may read and keep old bytes meanwhile
	}
	w.Sync = w.Sync || f.flags&flagDsync != 0
	f.striping.Note(u.Span)
	n, kill, err := f.writeLeased(ctx, u, p, off, w)
	finding := ctx
	if err != nil { // one time limit for all requests, because each grant may be recalled before its use
		var cancel context.CancelFunc
		finding, cancel = in.fs.life.Bound(ctx)
		defer cancel()
	}
	for lack := (*lack)(nil); n == 0 && (errors.Is(err, errLeaseGone) || errors.As(err, &lack)); lack = nil {
		if in.fs.kernel.Uncover(u); lack != nil {
			whole := len(p)
			if p, err = in.findRoom(finding, lack, p); err != nil {
				break
			}
			if len(p) < whole {
				w.GoesOn = nil // the kernel sends no further part after a short one
			}
		}
		n, kill, err = f.writeLeased(ctx, u, p, off, w)
	}
	in.unlockWriting()
	if n > 0 && (kill || w.Sync) {
		if err := f.Fsync(ctx, true); err != nil {
			return 0, err
		}
		if kill {
			in.fs.kernel.Invalidate(false, in.ino) // the kernel does not know that a write changes the mode
		}
	}
	if n > 0 {
		return n, nil
	}
	return 0, err
}

// errLeaseGone says that the lease under which a write began has ended or been recalled while it waited for memory or space.
var errLeaseGone = errors.New("the lease ended during the write")

// writeLeased is write under the exclusive lease. The caller holds
// in.writing.
func (f *File) writeLeased(ctx context.Context, u *kernel.PageUse, p []byte, off int64, w WriteOptions) (n int, kill bool, err error) {
	in := f.in
	// The lease keeps other clients out while the file is between two states. It also says where
	// the file ends.
	bounded, cancel := in.fs.life.Bound(ctx)
	held, err := f.pin(bounded, data.Span{From: off, To: off + int64(len(p))}, &w)
	cancel()
	if err != nil {
		return 0, false, err
	}
	readsWait := in.fs.kernel.BeginWrite(ctx, &in.pages, u, held)
	if !w.Direct && !w.Append {
		f.dropFalseHole(ctx, off)
	}
	var spent *quota.Grant
	if err = in.mayChange(access.Change(w.Append)); err == nil && held.Ranges == nil {
		err = in.applyStores(ctx)
	}
	if err == nil {
		spent, err = in.spend(len(p), off, w.Append)
	}
	if err == nil {
		if w.Append {
			n, kill, err = f.append(ctx, held, p, off, w)
		} else {
			n, kill, err = f.write(ctx, held, p, off, w.KillSuid)
		}
		in.fs.grants.EndSpending(spent)
	}
	in.hideRanged(u, held)
	in.fs.kernel.EndWrite(&in.pages, readsWait)
	var more *lease.MoreParts
	// A later part that has to wait for a grant still comes before the writes of other clients.
	if w.GoesOn != nil && (n == len(p) || !w.Begins && errors.As(err, new(*lack))) {
		more = lease.AwaitParts(f, w.GoesOn)
	}
	in.fs.leases.Unpin(held, more)
	return n, kill, err
}

// write makes p dirty as long as the client has the lease held. The
// caller holds in.writing. kill says that set-id bits or the capability must go before write(2)
// returns.
func (f *File) write(ctx context.Context, held *lease.Entry, p []byte, off int64, killSuid bool) (n int, kill bool, err error) {
	in := f.in
	switch {
	case off < 0:
		return 0, false, dfs.EINVAL
	case off > dfs.FileMax-int64(len(p)):
		return 0, false, dfs.EFBIG
	}
	var bounded context.Context
	for {
		in.mu.Lock()
		if err := cmp.Or(f.checkLocksLocked(), in.refuseWrite()); err != nil { // the client loses its locks before another session has leases
			in.mu.Unlock()
			return n, kill, err
		}
		if !in.fs.leases.StillHeld(held) {
			in.mu.Unlock()
			return n, kill, errLeaseGone
		}
		suid := in.attr.Mode&0o6000 != 0 && killSuid
		kill = suid || in.attr.Flags&dfs.FlagCapability != 0 // the leader removes it with any commit
		full, behind := in.fs.app.Full(in.attr.Layout), in.fs.app.Behind(in.attr.Layout)
		var k int
		var push, first bool
		if !full && !behind {
			in.data.Ranged = held.Ranges != nil
			k, push, first = in.writeLocked(p[n:], off+int64(n), suid, in.fs.alloc)
			receipt.Of(ctx).Reach(off + int64(n+k)) // before a commit can take the bytes out of the journal
		}
		in.mu.Unlock()
		if first {
			in.fs.markDirty(in)
		}
		if push {
			in.fs.app.Push()
		}
		n += k
		if n == len(p) {
			return n, kill, nil
		}
		if bounded == nil {
			var cancel context.CancelFunc
			bounded, cancel = in.fs.life.Bound(ctx)
			defer cancel()
		}
		if full {
			if coming := in.fs.link.AwaitRoom(bounded); coming && n == 0 && in.fs.leases.IsRecalled(held) {
				return 0, false, errLeaseGone // the wait can last longer than the leader's patience
			} else if coming {
				continue
			}
			in.mu.Lock()
			in.data.ReportedFull = cmp.Or(in.data.ReportedFull, loss.ErrGivenUp)
			in.mu.Unlock()
			return n, kill, dfs.ENOSPC
		}
		// There is no memory: wait until some bytes are written back.
		if err := bounded.Err(); err != nil {
			return n, kill, fmt.Errorf("no memory for the write, because older writes are not on the chunk servers yet: %w", err)
		}
		if behind {
			in.fs.awaitCommit(bounded)
		} else {
			in.fs.awaitMemory(bounded)
		}
	}
}

// writeLocked makes p dirty. push says that some bytes were submitted, first that there were no
// dirty ones.
//
// +checklocks:in.mu
func (in *inode) writeLocked(p []byte, off int64, kill bool, alloc func(dfs.Layout, int) *appender.Buffer) (n int, push, first bool) {
	layout := in.attr.Layout
	n, first = in.data.Write(p, off, in.attr.Change, in.fs.time, func(n int) *appender.Buffer { return alloc(layout, n) })
	if n == 0 {
		return 0, false, false
	}
	in.data.KillSuid, in.closing.changed = in.data.KillSuid || kill, true
	d, end := &in.data.Dirty, off+int64(n)
	in.noteDirty(off, end)
	// Submit each block of the file as soon as it is whole, while the program writes on.
	lo, hi, had := off-off%dfs.RecordBytes, end-end%dfs.RecordBytes, d.Bytes
	if lo < hi {
		in.submitSomeLocked(func(i int) bool { return d.Segs[i].Off >= lo && d.Segs[i].End() <= hi })
	}
	if had-d.Bytes >= dfs.RecordBytes {
		d.Stream = hi
		if d.Bytes == end-hi { // only bytes of this write are left, so flushAged need not cut the stream
			in.data.Since = time.Now()
		}
	}
	if len(d.Segs) > segmentsMax || in.fs.memory.Over() && d.Bytes >= dfs.RecordBytes {
		in.submitLocked()
	}
	return n, d.Bytes < had, first
}

var _ appender.Owner = (*inode)(nil)
