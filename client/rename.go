package client

import (
	"context"
	"errors"

	"dfs"
	"dfs/client/internal/session"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Rename is renameat2(2). It first commits what this client has written to the file. A program that
// replaces a file by a new version must not find the new name without the bytes after a crash.
func (fs *FS) Rename(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string, newParent dfs.Ino, newName string, flags uint32) error {
	fs.awaitOperation(ctx)
	if err := fs.flushForTrash(ctx, newParent, newName); err != nil {
		return err
	}
	op := &metapb.Rename{Parent: uint64(parent), Name: []byte(name), NewParent: uint64(newParent), NewName: []byte(newName), Flags: flags}
	if parent.InTrash() {
		return fs.changeTrash(ctx, cred, &metapb.Mutation{Op: &metapb.Mutation_Rename{Rename: op}}, newParent, fs.leases.Child(newParent, newName))
	}
	if parent == newParent { // else the kernel holds the lock of a folder that has names
		fs.awaitTurnToChange(ctx, cred, parent, false)
	}
	if ok, err := fs.renameHere(ctx, cred, parent, name, newParent, newName, flags); ok || err != nil {
		return err
	}
	about := []dfs.Ino{parent, newParent, fs.leases.Child(parent, name), fs.leases.Child(newParent, newName)}
	reply, alone, err := fs.changes.Request(ctx, about, func(ctx context.Context, s *session.Session) (*metapb.Mutation, error) {
		if flags&dfs.RenameWhiteout != 0 {
			ino, err := fs.link.TakeIno(ctx, s)
			if err != nil {
				return nil, err
			}
			op.Whiteout = uint64(ino)
		}
		return &metapb.Mutation{Cred: rpc.CredToProto(cred), Op: &metapb.Mutation_Rename{Rename: op}}, nil
	})
	if errors.Is(err, dfs.EXDEV) {
		fs.here.Leaving.Store(uint64(parent))
	}
	if err != nil || reply.Attr == nil {
		return err
	}
	attr := rpc.AttrFromProto(reply.Attr)
	if attr.IsDir() || flags&dfs.RenameExchange != 0 {
		fs.trashes.ForgetRules()
	}
	if flags&dfs.RenameExchange == 0 {
		fs.leases.CacheName(alone, newParent, newName, attr.Ino) // the old name stays if both names lead to one inode
	}
	in := fs.find(attr.Ino)
	if in == nil {
		return nil
	}
	defer in.release()
	in.setName(newParent, newName)
	fs.noteAttr(attr)
	return in.flush(ctx) // the name was not cached, so its bytes have not been flushed
}

// renameHere renames in memory, if that is possible.
func (fs *FS) renameHere(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string, newParent dfs.Ino, newName string, flags uint32) (ok bool, err error) {
	in := fs.named(parent, name)
	if in != nil {
		defer in.release()
		if (!fs.leases.Free(newParent, newName) || in.replacesBytes()) && !in.durable() {
			if err := in.flushFirst(ctx); err != nil {
				return false, err
			}
		}
	}
	var moved, victim dfs.Ino
	try := func() (ok bool) {
		moved, victim, ok = fs.here.Rename(ctx, cred, parent, name, newParent, newName, flags)
		return ok
	}
	if in != nil {
		ok = in.betweenCommits(ctx, try)
	} else {
		ok = try()
	}
	if !ok {
		if in != nil {
			err = in.flushFirst(ctx)
		}
		return false, err
	}
	if in != nil && fs.ahead.PassesFiles(newParent) {
		fs.app.Push() // another client is likely to wait for this name
	}
	if victim != 0 {
		fs.discard(victim)
	}
	if in := fs.find(moved); in != nil {
		in.setName(newParent, newName)
		in.release()
	}
	return true, nil
}

// named finds the inode with uncommitted bytes that had that name last, and holds it.
func (fs *FS) named(parent dfs.Ino, name string) *inode {
	if fs.memory.InUse() == 0 {
		return nil
	}
	if ino := fs.leases.Child(parent, name); ino != 0 {
		in := fs.find(ino)
		if in == nil || in.hasUncommitted() {
			return in
		}
		in.release()
		return nil
	}
	// The name is not cached: any inode may be the one.
	fs.files.mu.Lock()
	defer fs.files.mu.Unlock()
	for _, in := range fs.files.inodes {
		in.mu.Lock()
		is := in.data.Shown() && in.parent == parent && in.name == name
		in.mu.Unlock()
		if is {
			in.users++
			return in
		}
	}
	return nil
}

// hasUncommitted reports whether the inode has uncommitted bytes.
func (in *inode) hasUncommitted() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.data.Shown()
}
