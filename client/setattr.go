package client

import (
	"context"
	"errors"

	"dfs"
	"dfs/client/internal/data"
	"dfs/client/internal/lease"
	"dfs/client/internal/queue"
	"dfs/internal/protocol/access"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// SetAttr is what chmod, chown, truncate and utimensat change. nil: it stays as it is.
type SetAttr struct {
	Mode     *uint32 // permission bits
	UID      *uint32
	GID      *uint32
	Size     *uint64
	Atime    *dfs.Time
	Mtime    *dfs.Time
	AtimeNow bool // the leader's clock; Atime is ignored
	MtimeNow bool
	Handle   bool // on an open descriptor (ftruncate): no permission check for the size
	KillSuid bool // clear setuid and setgid as chown(2) and write(2) do
}

func (s *SetAttr) times() bool { return s.mtime() || s.Atime != nil || s.AtimeNow }
func (s *SetAttr) mtime() bool { return s.Mtime != nil || s.MtimeNow }

// owner reports whether the change may concern set-id bits.
func (s *SetAttr) owner() bool { return s.Mode != nil || s.UID != nil || s.GID != nil }

// SetAttr changes attributes, and returns all of them.
func (fs *FS) SetAttr(ctx context.Context, cred dfs.Cred, ino dfs.Ino, set SetAttr) (dfs.Attr, error) {
	fs.awaitOperation(ctx)
	if set.Mode != nil {
		defer fs.closeToRoot(ino)
	}
	if set.owner() && set.Size == nil { // during a truncation the kernel writes no page back
		if err := fs.orderStores(ctx, ino); err != nil {
			return dfs.Attr{}, err
		}
	}
	learnOwner(ctx, fs, ino, &set)
	in := fs.find(ino)
	if in == nil {
		return fs.setAttr(ctx, cred, ino, set)
	}
	defer in.release()
	if set.Size != nil {
		in.noteChanged()
		return in.truncate(ctx, cred, set)
	}
	if err := in.lockWriting(ctx); err != nil {
		return dfs.Attr{}, err
	}
	defer in.unlockWriting()
	if attr, ok := in.setHere(ctx, cred, &set); ok {
		return attr, nil
	}
	if set.times() || in.loses(&set) {
		if err := in.flushFirst(ctx); err != nil {
			return dfs.Attr{}, err
		}
	}
	return fs.setAttr(ctx, cred, ino, set)
}

// SetAttr is FS.SetAttr through an open file, as ftruncate(2) is. Like a write, it fails with EIO if the File has lost locks.
func (f *File) SetAttr(ctx context.Context, cred dfs.Cred, set SetAttr) (dfs.Attr, error) {
	if err := f.checkLocks(); err != nil {
		return dfs.Attr{}, err
	}
	return f.in.fs.SetAttr(queue.WithGuard(ctx, f.checkLocks), cred, f.in.ino, set)
}

// setHere makes the change in memory, before uncommitted bytes are committed. The caller holds
// in.writing.
func (in *inode) setHere(ctx context.Context, cred dfs.Cred, set *SetAttr) (dfs.Attr, bool) {
	at := in.fs.leases.Now()
	var attr dfs.Attr
	if !in.betweenCommits(ctx, func() (ok bool) {
		attr, ok = in.trySet(ctx, cred, set)
		return ok
	}) {
		return dfs.Attr{}, false
	}
	return in.fs.changed(ctx, at, attr, (*inode).cacheLeased), true
}

// betweenCommits tries to change the inode in memory. That fails while a Commit of its bytes is
// under way, because the client does not know the result yet. Then betweenCommits waits for the
// Commit, and tries again.
func (in *inode) betweenCommits(ctx context.Context, try func() bool) bool {
	if try() {
		return true
	}
	if !in.file.Committing() {
		return false
	}
	ctx, cancel := in.fs.life.Bound(ctx)
	defer cancel()
	in.fs.changes.Hurry()
	resume, err := in.file.Pause(ctx)
	if err != nil {
		return false
	}
	defer resume()
	return try()
}

// trySet is setHere if no Commit of the file is under way.
func (in *inode) trySet(ctx context.Context, cred dfs.Cred, set *SetAttr) (attr dfs.Attr, ok bool) {
	if in.loses(set) || set.owner() && in.fs.hasIntents(in.ino) {
		return dfs.Attr{}, false
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if set.mtime() && in.overwrites() {
		return dfs.Attr{}, false
	}
	attr, ok = in.fs.setLocal(ctx, cred, in.ino, set, set.toProto(in.ino), func() bool { return !set.mtime() || in.file.KeepMtime() })
	if ok && set.mtime() {
		in.data.Mtime = dfs.Time{} // the dirty bytes must not change the time that is set now
		in.noteFile(false)
	}
	return attr, ok
}

// loses reports whether the change concerns set-id bits that uncommitted bytes take away, or the
// quotas that they count for: those bytes go first. So do bytes that replace others, which new readers must never see.
func (in *inode) loses(set *SetAttr) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if set.owner() && (in.data.KillSuid || in.attr.Mode&0o6000 != 0 || in.overwrites()) {
		return true
	}
	if _, moves := newAccount(in.fs, set, &in.attr); !moves {
		return false
	}
	return lease.With(in.fs.leases, func() bool { return in.fs.movesUse(set, &in.attr) })
}

// overwrites reports whether uncommitted bytes lie before the end of the committed ones. After a
// crash, programs like rsync take a file for the new version if its size and times are right. So
// such bytes are committed before the times. If a crash loses other bytes, the file is too short.
//
// +checklocks:in.mu
func (in *inode) overwrites() bool {
	return in.data.Before(int64(in.attr.Size))
}

func (s *SetAttr) toProto(ino dfs.Ino) *metapb.SetAttr {
	p := &metapb.SetAttr{
		Ino: uint64(ino), Mode: s.Mode, Uid: s.UID, Gid: s.GID, Size: s.Size,
		AtimeNow: s.AtimeNow, MtimeNow: s.MtimeNow, Handle: s.Handle, KillSuid: s.KillSuid,
	}
	if s.Atime != nil {
		p.Atime = rpc.TimeToProto(*s.Atime)
	}
	if s.Mtime != nil {
		p.Mtime = rpc.TimeToProto(*s.Mtime)
	}
	return p
}

func (fs *FS) setAttr(ctx context.Context, cred dfs.Cred, ino dfs.Ino, set SetAttr) (dfs.Attr, error) {
	if err := queue.CheckGuard(ctx); err != nil {
		return dfs.Attr{}, err
	}
	p := set.toProto(ino)
	at, mayQueue := fs.leases.Now(), !set.owner() || !fs.hasIntents(ino)
	if attr, ok := fs.setLocal(ctx, cred, ino, &set, p, func() bool { return mayQueue }); ok {
		return fs.changed(ctx, at, attr, (*inode).cacheLeased), nil
	}
	reply, _, err := fs.changes.Apply(ctx, &metapb.Mutation{Cred: rpc.CredToProto(cred), Op: &metapb.Mutation_SetAttr{SetAttr: p}}, ino)
	if err != nil {
		return dfs.Attr{}, err
	}
	return fs.changed(ctx, at, rpc.AttrFromProto(reply.Attr), (*inode).cacheAttr), nil
}

// truncate sets the size. It first writes back dirty bytes before the new size, and discards those
// behind it. No later commit may bring back old bytes or times.
func (in *inode) truncate(ctx context.Context, cred dfs.Cred, set SetAttr) (dfs.Attr, error) {
	if err := in.lockWriting(ctx); err != nil {
		return dfs.Attr{}, err
	}
	done := in.unlockWriting
	defer func() { done() }()
	if *set.Size > dfs.FileMax {
		return dfs.Attr{}, dfs.EFBIG
	}
	if in.mayChange(access.Alters) != nil { // the leader may refuse, so no byte must be discarded before
		if err := in.flush(ctx); err != nil {
			return dfs.Attr{}, err
		}
	}
	size := int64(*set.Size)
	if err := in.flushStoresWriting(ctx); err != nil {
		return dfs.Attr{}, err
	}
	if err := in.flushBefore(ctx, size); err != nil {
		return dfs.Attr{}, err
	}
	in.file.Unmark()
	in.mu.Lock()
	was := in.attr.Size
	in.mu.Unlock()
	attr, err := in.fs.setAttr(ctx, cred, in.ino, set)
	in.mu.Lock()
	dirty := in.data.IsDirty()
	in.mu.Unlock()
	if dirty && err != nil && !rpc.IsVerdict(err) {
		done = func() {} // not before the outcome is known
		in.fs.use(in.ino)
		in.fs.life.Tasks.Go(func() {
			defer in.release()
			defer in.unlockWriting()
			in.endTruncate(was, size)
		})
		return attr, err
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.data.TruncateAt = data.Forever
	if err != nil {
		return attr, err
	}
	in.data.Truncate(size)
	if size == 0 && in.attr.Size == 0 {
		in.extents.Load(0, data.Forever, nil)
	}
	return in.overlay(), nil
}

// endTruncate ends a truncation whose caller has stopped waiting. was is the size before. If the
// leader has truncated the file, the dirty bytes behind size go, too.
func (in *inode) endTruncate(was uint64, size int64) {
	fs := in.fs
	fs.leases.AwaitChanges(in.ino)
	_, err := fs.GetAttr(fs.ctx, in.ino)
	for err != nil && !isFinal(err) && fs.ctx.Err() == nil {
		fs.life.Sleep(serverPause)
		_, err = fs.GetAttr(fs.ctx, in.ino)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.data.TruncateAt = data.Forever
	if in.attr.Size < was {
		in.data.Truncate(size)
	}
}

// flushBefore commits all bytes before size. Dirty bytes behind size are not submitted from then
// on, until in.data.TruncateAt is set back. The caller holds in.writing.
func (in *inode) flushBefore(ctx context.Context, size int64) error {
	if err := in.endRanges(ctx); err != nil { // else the truncation waits for their recall, and that for the truncation
		return err
	}
	for {
		in.mu.Lock()
		kept := size == 0 && in.attr.Flags&dfs.FlagVersioned != 0 // the bytes become an old version, or a quota refuses that
		if in.data.IsDirty() && (kept || in.data.Dirty.Segs[0].Off < size) {
			in.submitLocked()
		}
		pending := len(in.data.Submitted) > 0
		seq := in.file.Last()
		if !pending {
			in.data.TruncateAt = size
		}
		in.mu.Unlock()
		if !pending {
			return nil
		}
		if size == 0 && !kept {
			in.file.Discard(errDiscarded) // so that a program can empty a full disk
		}
		in.fs.app.Push()
		err := in.await(ctx, seq)
		if errors.Is(err, dfs.ENOSPC) && size == 0 && !kept {
			continue
		}
		if err != nil {
			return err
		}
	}
}
