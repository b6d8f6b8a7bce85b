package client

import (
	"cmp"
	"context"
	"math"

	"dfs"
	"dfs/client/internal/queue"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// CopyRange is copy_file_range(2). It makes bytes of f part of another file, or of f itself at
// another place, without copying them. It returns how many: fewer than n at the end of the file, or
// if the file has very many extents. EOPNOTSUPP: the files have different policies, or some bytes
// may be lost, and the caller has to copy the bytes.
func (f *File) CopyRange(ctx context.Context, off int64, to *File, toOff, n int64) (int64, error) {
	if f.flags&flagAccess == flagWrite || to.flags&flagAccess == flagRead {
		return 0, dfs.EBADF
	}
	if off < 0 || toOff < 0 || n < 0 {
		return 0, dfs.EINVAL
	}
	in := to.in
	if f.in != in {
		if err := f.in.flushStores(ctx); err != nil {
			return 0, err
		}
		if err := f.in.flush(ctx); err != nil {
			return 0, err
		}
	}
	if err := in.lockWriting(ctx); err != nil {
		return 0, err
	}
	defer in.unlockWriting()
	if err := in.flushStoresWriting(ctx); err != nil {
		return 0, err
	}
	if err := in.flushBefore(ctx, math.MaxInt64); err != nil {
		return 0, err
	}
	if in.file.Unmark(); in.mapped(false) {
		in.fs.kernel.Disown(in.ino) // the kernel drops the old pages only after the reply
	}
	ctx = queue.WithGuard(ctx, func() error { return cmp.Or(f.checkOwnLocks(), to.checkLocks()) })
	reply, _, err := in.fs.changes.Apply(ctx, &metapb.Mutation{Cred: rpc.CredToProto(to.cred), Op: &metapb.Mutation_CopyRange{CopyRange: &metapb.CopyRange{
		From: uint64(f.in.ino), FromOff: uint64(off), To: uint64(in.ino), ToOff: uint64(toOff), Len: uint64(n),
	}}}, unlessHidden(f.in.ino), in.ino)
	if err != nil {
		return 0, err
	}
	in.changed(reply)
	return int64(reply.Copied), nil
}
