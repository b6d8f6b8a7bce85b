package client

import (
	"context"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Link gives an inode another name.
func (fs *FS) Link(ctx context.Context, cred dfs.Cred, ino, parent dfs.Ino, name string) (dfs.Attr, error) {
	fs.awaitOperation(ctx)
	if err := fs.flushReplacing(ctx, ino); err != nil {
		return dfs.Attr{}, err
	}
	at := fs.leases.Now()
	var attr dfs.Attr
	if fs.inTurn(ctx, cred, parent, false, func() (ok bool) {
		attr, ok = fs.here.HardLink(ctx, cred, ino, parent, name)
		return ok
	}) {
		return fs.changed(ctx, at, attr, (*inode).cacheLeased), nil
	}
	if err := fs.flushIno(ctx, ino); err != nil {
		return dfs.Attr{}, err
	}
	reply, alone, err := fs.changes.Apply(ctx, &metapb.Mutation{Cred: rpc.CredToProto(cred), Op: &metapb.Mutation_Link{
		Link: &metapb.Link{Ino: uint64(ino), Parent: uint64(parent), Name: []byte(name)},
	}}, parent, ino)
	if err != nil {
		return dfs.Attr{}, err
	}
	fs.leases.CacheName(alone, parent, name, ino)
	return fs.changed(ctx, at, rpc.AttrFromProto(reply.Attr), (*inode).cacheAttr), nil
}

// flushIno writes back the dirty bytes of an inode.
func (fs *FS) flushIno(ctx context.Context, ino dfs.Ino) error {
	in := fs.find(ino)
	if in == nil {
		return nil
	}
	defer in.release()
	return in.flush(ctx)
}

// flushReplacing is flushIno for a change that may give the file new readers. If the bytes were lost afterwards, those would
// see what a program has overwritten first, such as a secret.
func (fs *FS) flushReplacing(ctx context.Context, ino dfs.Ino) error {
	in := fs.find(ino)
	if in == nil {
		return nil
	}
	defer in.release()
	if !in.replacesBytes() {
		return nil
	}
	return in.flushFirst(ctx)
}

func (in *inode) replacesBytes() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.overwrites()
}
