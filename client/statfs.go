package client

import (
	"context"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// StatFS returns the room in the file system.
func (fs *FS) StatFS(ctx context.Context) (dfs.StatFS, error) { return fs.StatFSOf(ctx, fs.Root()) }

// StatFSOf returns the room for an inode, within the quotas of the folders above it.
func (fs *FS) StatFSOf(ctx context.Context, ino dfs.Ino) (dfs.StatFS, error) {
	if fs.rules()&dfs.RuleQuotas == 0 {
		ino = fs.Root() // the leader may not have the inode yet
	} else if err := fs.writeBack(ctx, false); err != nil && !rpc.IsVerdict(err) {
		return dfs.StatFS{}, err
	}
	reply, err := ask(ctx, fs, metapb.MetaClient.StatFS, func(uint64) *metapb.StatFSRequest {
		return &metapb.StatFSRequest{Ino: uint64(ino)}
	})
	if err != nil {
		return dfs.StatFS{}, err
	}
	return dfs.StatFS{TotalBytes: reply.TotalBytes, FreeBytes: reply.FreeBytes, Files: reply.Files, FilesMax: reply.FilesMax}, nil
}
