package client

import (
	"context"

	"dfs"
)

// Order calls the method.
//
// Deprecated: Use FS.Order.
func Order(ctx context.Context, fs *FS, cred dfs.Cred, ino, folder dfs.Ino, question []byte) ([]byte, error) {
	return fs.Order(ctx, cred, ino, folder, question)
}

// DiskCacheOf calls the method.
//
// Deprecated: Use FS.DiskCache.
func DiskCacheOf(fs *FS) *DiskCache { return fs.DiskCache() }

// PrepareEstate calls the method.
//
// Deprecated: Use FS.PrepareEstate.
func PrepareEstate(ctx context.Context, fs *FS) { fs.PrepareEstate(ctx) }

// OpenEstate calls the method.
//
// Deprecated: Use FS.OpenEstate.
func OpenEstate(ctx context.Context, fs *FS) (*Estate, error) { return fs.OpenEstate(ctx) }

// SendLocks calls the method.
//
// Deprecated: Use FS.SendLocks.
func SendLocks(ctx context.Context, fs *FS) { fs.SendLocks(ctx) }

// Abandon calls the method.
//
// Deprecated: Use FS.Abandon.
func Abandon(fs *FS) { fs.Abandon() }

// GatewayOf calls the method.
//
// Deprecated: Use FS.Gateway.
func GatewayOf(fs *FS) Gateway { return fs.Gateway() }

// ServeOnly calls the method.
//
// Deprecated: Use FS.ServeOnly.
func ServeOnly(fs *FS, folder dfs.Ino) { fs.ServeOnly(folder) }

// HasSharedCaches calls the method.
//
// Deprecated: Use FS.HasSharedCaches.
func HasSharedCaches(fs *FS) bool { return fs.HasSharedCaches() }

// InLeasedSnapshot calls the method.
//
// Deprecated: Use FS.InLeasedSnapshot.
func InLeasedSnapshot(fs *FS, file dfs.Ino) bool { return fs.InLeasedSnapshot(file) }
