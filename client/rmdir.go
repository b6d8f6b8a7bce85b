package client

import (
	"context"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Rmdir removes an empty folder.
func (fs *FS) Rmdir(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string) error {
	fs.awaitOperation(ctx)
	if parent.InTrash() {
		return fs.changeTrash(ctx, cred, &metapb.Mutation{Op: &metapb.Mutation_Rmdir{Rmdir: &metapb.Rmdir{Parent: uint64(parent), Name: []byte(name)}}})
	}
	if parent.IsHidden() {
		return fs.changeSnapshots(ctx, cred, parent, name, true)
	}
	if fs.inTurn(ctx, cred, parent, false, func() bool {
		_, _, ok := fs.here.Remove(ctx, cred, parent, name, true)
		return ok
	}) {
		return nil
	}
	_, alone, err := fs.changes.Apply(ctx, &metapb.Mutation{Cred: rpc.CredToProto(cred), Op: &metapb.Mutation_Rmdir{
		Rmdir: &metapb.Rmdir{Parent: uint64(parent), Name: []byte(name)},
	}}, parent, fs.leases.Child(parent, name))
	if err == nil {
		fs.leases.CacheName(alone, parent, name, 0)
	}
	return err
}
