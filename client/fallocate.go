package client

import (
	"context"
	"math"

	"dfs"
	"dfs/client/internal/data"
	"dfs/client/internal/lease"
	"dfs/client/internal/queue"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// roomAsked is the least number of bytes that Fallocate refuses when the servers do not have that
// much room.
const roomAsked = 64 << 20

// Fallocate is fallocate(2) with the modes dfs.FallocKeepSize, dfs.FallocPunchHole and
// dfs.FallocZeroRange. It reserves no room: a later write can fail with ENOSPC. It fails itself if
// there is no room at all, and with EDQUOT if a quota has none.
func (f *File) Fallocate(ctx context.Context, mode uint32, off, n int64) error {
	if f.flags&flagAccess == flagRead {
		return dfs.EBADF
	}
	if off < 0 || n <= 0 {
		return dfs.EINVAL
	}
	in := f.in
	if mode&dfs.FallocPunchHole == 0 && in.fs.Rules()&dfs.RuleQuotas != 0 && off <= dfs.FileMax-n {
		if err := in.fitsQuotas(ctx, data.Span{From: off, To: off + n}); err != nil {
			return err
		}
	}
	if mode&(dfs.FallocPunchHole|dfs.FallocZeroRange) == 0 && n >= roomAsked {
		in.mu.Lock()
		has, layout := in.attr.Alloc, in.attr.Layout
		in.mu.Unlock()
		st, err := askRoom(ctx, in.fs, in.fs.Root(), layout)
		if err != nil {
			return err
		}
		if uint64(n) > st.FreeBytes+has {
			return dfs.ENOSPC
		}
	}
	if err := in.lockWriting(ctx); err != nil {
		return err
	}
	defer in.unlockWriting()
	// The leader must have all earlier writes first.
	if err := in.flushStoresWriting(ctx); err != nil {
		return err
	}
	if err := in.flushBefore(ctx, math.MaxInt64); err != nil {
		return err
	}
	in.file.Unmark()
	m := &metapb.Mutation{Cred: rpc.CredToProto(f.cred), Op: &metapb.Mutation_Fallocate{Fallocate: &metapb.Fallocate{
		Ino: uint64(in.ino), Mode: mode, Off: uint64(off), Len: uint64(n),
	}}}
	for {
		reply, _, err := in.fs.changes.Apply(queue.WithGuard(ctx, f.checkLocks), m, in.ino)
		if err != nil {
			return err
		}
		in.changed(reply)
		if !reply.More {
			return nil
		}
	}
}

// fitsQuotas fails with EDQUOT if the holes of a span could not be filled now.
func (in *inode) fitsQuotas(ctx context.Context, s data.Span) error {
	in.mu.Lock()
	holes, unknown := in.holesLocked(s)
	need, account := data.LengthOf(holes), in.attr.Account()
	if unknown >= 0 {
		need -= int64(in.attr.Alloc) // so that it refuses nothing that fits
	}
	in.mu.Unlock()
	if need <= 0 || lease.With(in.fs.leases, func() bool { return in.fs.grants.Has(account, need) }) {
		return nil
	}
	got, err := in.fs.grants.AskGrant(ctx, account, dfs.Use{Bytes: min(need, askedMax)})
	if err == nil && !got.All {
		err = dfs.EDQUOT
	}
	return err
}

// askedMax is the most bytes that the leader grants at once.
const askedMax = 1 << 40

// changed caches the attributes after the leader has changed bytes of a file.
func (in *inode) changed(reply *metapb.MutationReply) {
	fs := in.fs
	fs.kernel.Disown(in.ino)
	in.mu.Lock()
	in.extents.Reset()
	in.closing.changed = true
	in.mu.Unlock()
	if reply.Attr != nil {
		fs.noteAttr(rpc.AttrFromProto(reply.Attr))
	}
}
