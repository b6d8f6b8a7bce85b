package client

import (
	"cmp"
	"context"

	"dfs"
)

// StatFS returns the room in the file system.
func (fs *FS) StatFS(ctx context.Context) (dfs.StatFS, error) { return fs.StatFSOf(ctx, fs.Root()) }

// StatFSOf returns the room for an inode, within the quotas of the folders above it. It takes one request, and
// writes nothing back: what programs have changed in memory counts within a second.
func (fs *FS) StatFSOf(ctx context.Context, ino dfs.Ino) (dfs.StatFS, error) {
	var own dfs.Attr
	if len(fs.ClusterMap().Classes()) > 1 {
		own, _ = fs.GetAttr(ctx, ino) // else the class of the root counts
	}
	// The leader may not have the inode yet. It has the folder of the inode's area, which has the same quotas.
	if fs.Rules()&dfs.RuleQuotas == 0 || fs.Root().IsHidden() {
		ino = fs.Root()
	} else if attr, ok := fs.cachedAttr(ino); ok {
		ino = cmp.Or(attr.Area, fs.Root())
	}
	return fs.link.StatFS(ctx, ino, own.Layout)
}
