package client

import (
	"context"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/predict"
	"dfs/client/internal/queue"
	"dfs/internal/protocol/access"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Open opens a regular file. It uses these flags of open(2): the access mode, O_TRUNC, O_APPEND,
// O_SYNC, O_DSYNC and O_DIRECT.
func (fs *FS) Open(ctx context.Context, cred dfs.Cred, ino dfs.Ino, flags uint32) (*File, error) {
	fs.awaitOperation(ctx)
	if ino.IsHidden() && flags&(flagAccess|flagTrunc) != flagRead {
		return nil, dfs.EROFS
	}
	if flags&flagAccess != flagRead {
		if err := fs.link.Announce(ctx); err != nil {
			return nil, err
		}
	}
	in := fs.use(ino)
	if attr, ok := fs.cachedAttr(ino); ok && cred.Checked && attr.Nlink > 0 && access.MayOpen(&attr, flags) == nil {
		// Under a lease this needs no request: a session that removes the last name needs the lease
		// first, and the client says then that the file is open.
		err := access.Openable(&attr)
		if err == nil {
			in.mu.Lock()
			in.cacheLeased(&attr)
			in.mu.Unlock()
			if f, ok := in.openHere(cred, flags); ok {
				return in.truncated(ctx, cred, flags, f.counted())
			}
		} else {
			in.release()
			return nil, err
		}
	}
	in.countOpening(1)
	err := in.open(ctx, cred, flags)
	if err == nil && !in.openedByName(flags, true) {
		err = dfs.ESTALE // the kernel looks the name up again
	}
	in.countOpening(-1)
	if err != nil {
		fs.noteUnopened(ino)
		in.release()
		return nil, err
	}
	return in.truncated(ctx, cred, flags, in.newFile(cred, flags).counted())
}

// openHere opens a file without a request, if the client still has the lease, and the file a name,
// once the file counts as open.
func (in *inode) openHere(cred dfs.Cred, flags uint32) (*File, bool) {
	if !in.openedByName(flags, false) {
		return nil, false
	}
	f := in.newFile(cred, flags)
	if attr, ok := in.fs.cachedAttr(in.ino); ok && attr.Nlink > 0 {
		return f, true
	}
	in.fs.files.mu.Lock()
	defer in.fs.files.mu.Unlock()
	if in.registered {
		return f, true // the client has just returned the lease, and said that the file is open
	}
	in.countLocked(flags, -1)
	return nil, false
}

// truncated empties the file if flags say so. As in Linux, that holds for each access mode, and sets the times of an empty
// file too.
func (in *inode) truncated(ctx context.Context, cred dfs.Cred, flags uint32, f *File) (*File, error) {
	if flags&flagTrunc == 0 {
		return f, nil
	}
	set := SetAttr{Size: new(uint64), Handle: flags&flagAccess != flagRead}
	alone := cred.Checked && in.fs.leases.Exclusive(in.ino)
	in.mu.Lock()
	if alone && in.size() == 0 && in.attr.XattrBytes == 0 { // a truncation takes some attributes away
		set = SetAttr{MtimeNow: true} // the same result, without a wait for the leader
	}
	in.mu.Unlock()
	attr, err := in.fs.SetAttr(ctx, cred, in.ino, set)
	if err != nil {
		f.Release()
		return nil, err
	}
	in.noteChanged()
	in.fs.files.losses.Emptied(in.ino)
	if set.Size != nil {
		in.fs.kernel.SetOwn(&attr)
	}
	return f, nil
}

// open registers the inode as open at the leader, and caches its attributes and first extents.
func (in *inode) open(ctx context.Context, cred dfs.Cred, flags uint32) error {
	fs := in.fs
	ctx, cancel := fs.life.Bound(ctx)
	defer cancel()
	for {
		if err := fs.opening(ctx, in.ino); err != nil {
			return err
		}
		s := fs.link.Current.Load()
		at, reply, err := queue.Query(ctx, fs.changes, lease.Subject{Ino: in.ino}, metapb.MetaClient.Open, func(session uint64) *metapb.OpenRequest {
			return &metapb.OpenRequest{Session: session, Ino: uint64(in.ino), Flags: flags, Cred: rpc.CredToProto(cred), Extents: predict.ExtentsOpen}
		})
		if reply == nil {
			return err
		}
		if fs.link.Current.Load() != s {
			continue // the leader may have registered the file for the last session
		}
		if err != nil {
			return err
		}
		attr := rpc.AttrFromProto(reply.Attr)
		if err := access.Openable(&attr); err != nil {
			return err
		}
		in.mu.Lock()
		defer in.mu.Unlock()
		in.loadLocked(at, attr, 0, rpc.ExtentsFromProto(reply.Extents), reply.More)
		return nil
	}
}

// noteUnopened has the next heartbeat say that an inode is not open, unless a File has it open.
func (fs *FS) noteUnopened(ino dfs.Ino) {
	fs.files.mu.Lock()
	defer fs.files.mu.Unlock()
	if in := fs.files.inodes[ino]; in == nil || in.opens == 0 {
		fs.files.released[ino] = true
	}
}
