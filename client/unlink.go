package client

import (
	"context"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Unlink removes a name of anything but a folder.
func (fs *FS) Unlink(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string) error {
	fs.awaitOperation(ctx)
	if parent.InTrash() {
		return fs.changeTrash(ctx, cred, &metapb.Mutation{Op: &metapb.Mutation_Unlink{Unlink: &metapb.Unlink{Parent: uint64(parent), Name: []byte(name)}}})
	}
	if err := fs.flushForTrash(ctx, parent, name); err != nil {
		return err
	}
	if fs.inTurn(ctx, cred, parent, false, func() bool {
		ino, gone, ok := fs.here.Remove(ctx, cred, parent, name, false)
		if ok && gone {
			fs.discard(ino)
		}
		return ok
	}) {
		return nil
	}
	_, alone, err := fs.changes.Apply(ctx, &metapb.Mutation{Cred: rpc.CredToProto(cred), Op: &metapb.Mutation_Unlink{
		Unlink: &metapb.Unlink{Parent: uint64(parent), Name: []byte(name)},
	}}, parent, fs.leases.Child(parent, name))
	if err == nil {
		fs.leases.CacheName(alone, parent, name, 0)
	}
	return err
}

// discard drops bytes that no program can read any more: the file has no name and is not open. A
// kernel that has looked the name up may still open it. Then the bytes stay until Forget.
func (fs *FS) discard(ino dfs.Ino) { fs.discardUnless(ino, fs.kernel.Present()) }

// Forget says that the kernel does not know the inode any more, and cannot open it by its number.
func (fs *FS) Forget(ino dfs.Ino) {
	forgetPages(fs, ino)
	fs.files.mu.RLock()
	_, unnamed := fs.files.unnamed[ino]
	fs.files.mu.RUnlock()
	if !unnamed {
		return
	}
	fs.files.mu.Lock()
	delete(fs.files.unnamed, ino)
	fs.files.mu.Unlock()
	fs.discardUnless(ino, false)
}

// discardUnless is discard. If the kernel knows the inode, Forget does it later.
func (fs *FS) discardUnless(ino dfs.Ino, known bool) {
	in := fs.find(ino)
	if in == nil {
		return
	}
	defer in.release()
	fs.files.mu.Lock()
	unread := in.opens == 0
	if unread && known {
		fs.files.unnamed[ino] = struct{}{}
	}
	fs.files.mu.Unlock()
	if unread && !known && (fs.Rules()&dfs.RuleTrash == 0 || in.nameless()) && in.unreadableElsewhere() { // it may be back from the trash
		in.mu.Lock()
		in.data.DiscardDirty()
		in.mu.Unlock()
		in.file.Discard(errDiscarded)
	}
}

// unreadableElsewhere reports whether no other client can get the uncommitted bytes of a file without a name. An exclusive
// lease alone does not prove that, because a client needs no lease to keep a file open.
func (in *inode) unreadableElsewhere() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.fs.app.Full(in.attr.Layout) { // a recall would discard them too
		return true
	}
	return in.fs.leases.IsPrivate(in.ino)
}
