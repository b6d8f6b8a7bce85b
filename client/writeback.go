package client

import (
	"context"
	"errors"
	"time"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/internal/data"
	"dfs/internal/activity"
	"dfs/rpc"
)

// sync makes all bytes of the file durable. early says that the leader does not have them yet.
func (in *inode) sync(ctx context.Context) (early bool, err error) {
	if err := in.syncNew(ctx); err != nil {
		return false, err
	}
	in.mu.Lock()
	if in.syncs++; in.syncs == tracksFrom {
		in.file.Track()
	}
	in.mu.Unlock()
	seq, err := in.submit(ctx)
	if err != nil || seq == 0 {
		return false, err
	}
	in.fs.app.Push()
	if in.fs.isSoleWriter(in) {
		bounded, cancel := in.fs.life.Bound(ctx)
		waiting := in.waitForChunks(ctx)
		durable, err := in.file.WaitDurable(bounded, seq)
		waiting.End()
		cancel()
		// The lease counts after the bytes are durable: a session that gets the lease later waits
		// for the commit.
		if err == nil && durable && in.fs.isSoleWriter(in) && !in.fs.link.Holds() && in.file.Acknowledge(seq) {
			return true, nil
		}
	}
	return false, in.reported(in.await(ctx, seq))
}

// durable reports whether fsync has acknowledged all uncommitted bytes.
func (in *inode) durable() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return !in.data.IsDirty() && len(in.data.Stores) == 0 && (len(in.data.Submitted) == 0 || in.file.Acknowledged())
}

// flush submits all dirty bytes, and waits until they are committed.
func (in *inode) flush(ctx context.Context) error {
	seq, err := in.submit(ctx)
	if err != nil || seq == 0 {
		return err
	}
	in.fs.app.Push()
	return in.await(ctx, seq)
}

// flushFirst is flush before a change that builds on the bytes, such as a rename over the old version. It fails if they get lost.
func (in *inode) flushFirst(ctx context.Context) error {
	in.mu.Lock()
	before := in.data.ErrSeq
	in.mu.Unlock()
	err := in.flush(ctx)
	in.mu.Lock()
	defer in.mu.Unlock()
	if err == nil && in.data.ErrSeq != before {
		return in.data.Err
	}
	return err
}

// submit is submitLocked for a caller that needs all bytes: it waits for a truncation under way,
// which may fail.
func (in *inode) submit(ctx context.Context) (seq uint64, err error) {
	for {
		in.mu.Lock()
		seq = in.submitLocked()
		kept := in.data.IsDirty()
		in.mu.Unlock()
		if !kept {
			return seq, nil
		}
		if err := in.lockWriting(ctx); err != nil {
			return 0, err
		}
		in.unlockWriting()
	}
}

// await waits until the pieces up to seq are committed or have failed.
func (in *inode) await(ctx context.Context, seq uint64) error {
	ctx, cancel := in.fs.life.Bound(ctx)
	defer cancel()
	in.fs.changes.Hurry()
	return in.waitCommitted(ctx, seq)
}

// reported notes that fsync tells a program of a failed write-back. Other calls, such as rename, fail without effect.
func (in *inode) reported(err error) error {
	if errors.Is(err, dfs.ENOSPC) {
		in.mu.Lock()
		in.data.ReportedFull = errDiscarded
		in.mu.Unlock()
	}
	return err
}

// awaitMemory has all dirty bytes written back, and waits a moment for the memory that this frees. If enough are on their way
// already, it only waits: a flush would cut the blocks of streams into small records.
func (fs *FS) awaitMemory(ctx context.Context) {
	if fs.app.UnderWay() <= fs.memory.InUse()/4 {
		fs.flushAll()
	}
	fs.awaitCommit(ctx)
}

// awaitCommit waits a moment for a commit to free memory.
func (fs *FS) awaitCommit(ctx context.Context) {
	fs.app.Push()
	defer fs.life.Activity.Wait(ctx, activity.Chunks).End()
	fs.memory.Wait(ctx, memoryPause)
}

// alloc returns a buffer for dirty bytes, or nil if Config.DirtyBytes are in use.
func (fs *FS) alloc(l dfs.Layout, n int) *appender.Buffer {
	if !fs.memory.Take(l, n) {
		return nil
	}
	return fs.buffer(l, n)
}

// allocOver is alloc for bytes that the budget has counted already. The caller gives those back
// when they are in the buffer.
func (fs *FS) allocOver(l dfs.Layout, n int) *appender.Buffer {
	fs.memory.Exceed(l, n)
	return fs.buffer(l, n)
}

func (fs *FS) buffer(l dfs.Layout, n int) *appender.Buffer {
	if j := fs.life.Journal.Load(); j != nil {
		return data.JournalBuffer(j, fs.memory, l, n)
	}
	return appender.NewBuffer(rpc.Alloc(n), func(b *appender.Buffer) {
		rpc.Free(b.Bytes)
		fs.memory.Give(l, n)
	})
}

// markDirty notes that an inode has dirty bytes.
func (fs *FS) markDirty(in *inode) {
	fs.files.mu.Lock()
	fs.files.dirty[in] = true
	fs.files.mu.Unlock()
	fs.files.flushing.Wake()
}

// flushLoop submits bytes that have been dirty for long enough. It takes all files that are due
// together, so that they share records.
func (fs *FS) flushLoop() {
	for {
		select {
		case <-fs.files.flushing:
		case <-fs.ctx.Done():
			return
		}
		for fs.ctx.Err() == nil {
			next, any := fs.flushAged(time.Now())
			if !any {
				break
			}
			fs.life.Sleep(max(next, dirtySlack))
		}
	}
}

// flushAged submits bytes that are older than dirtyAge. It reports whether dirty bytes are left,
// and when they are due.
func (fs *FS) flushAged(now time.Time) (next time.Duration, any bool) {
	fs.files.mu.RLock()
	all := make([]*inode, 0, len(fs.files.dirty))
	for in := range fs.files.dirty {
		all = append(all, in)
	}
	fs.files.mu.RUnlock()
	next = dirtyAge
	push := false
	var clean []*inode
	for _, in := range all {
		in.mu.Lock()
		age := now.Sub(in.data.Since)
		switch {
		case !in.data.IsDirty():
			clean = append(clean, in)
		case age >= dirtyAge-dirtySlack:
			in.submitLocked()
			push = true
			if !in.data.IsDirty() {
				clean = append(clean, in)
			} else {
				any = true
			}
		default:
			next = min(next, dirtyAge-age)
			any = true
		}
		in.mu.Unlock()
	}
	if push {
		fs.app.Push()
	}
	fs.files.mu.Lock()
	for _, in := range clean {
		in.mu.Lock()
		if !in.data.IsDirty() {
			delete(fs.files.dirty, in)
		} else {
			any = true
		}
		in.mu.Unlock()
	}
	fs.files.mu.Unlock()
	return next, any
}

// flushAll submits all dirty bytes, to free memory.
func (fs *FS) flushAll() {
	fs.files.mu.RLock()
	all := make([]*inode, 0, len(fs.files.dirty))
	for in := range fs.files.dirty {
		all = append(all, in)
	}
	fs.files.mu.RUnlock()
	for _, in := range all {
		in.mu.Lock()
		in.submitLocked()
		in.mu.Unlock()
	}
	fs.app.Push()
}

// Bounds of dirty bytes.
const (
	dirtyAge    = time.Second // of the oldest dirty byte of a file
	dirtySlack  = dirtyAge / 4
	segmentsMax = 1024 // of one file, before the client submits them
)
