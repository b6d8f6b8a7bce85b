package client

import (
	"context"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// SetPolicy sets the layout of new chunks of a file or of new children of a folder.
func (fs *FS) SetPolicy(ctx context.Context, cred dfs.Cred, ino dfs.Ino, layout dfs.Layout) error {
	if !layout.Valid() {
		return dfs.EINVAL
	}
	if in := fs.find(ino); in != nil { // a replay expects the last fsyncs of a file in chunks of its layout
		defer in.release()
		if err := in.flush(ctx); err != nil {
			return err
		}
	}
	reply, _, err := fs.changes.Apply(ctx, &metapb.Mutation{Cred: rpc.CredToProto(cred), Op: &metapb.Mutation_SetPolicy{
		SetPolicy: &metapb.SetPolicy{Ino: uint64(ino), Layout: uint32(layout)},
	}}, ino)
	if err == nil && reply.Attr != nil {
		fs.noteAttr(rpc.AttrFromProto(reply.Attr))
	}
	return err
}
