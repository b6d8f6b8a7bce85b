package settings

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/adminclient"
	"dfs/proto/mirrorpb"
)

// Granted returns a test for the folders below top to which mounts, S3 keys or buckets are limited.
// vacant has the paths of those keys and buckets since a time whose folder is gone.
// Only an admin learns that, and only from new masters. For others, each subvolume counts.
func Granted(ctx context.Context, admin *adminclient.Client, top dfs.Ino, since time.Time) (_ func(*dfs.Attr) bool, vacant [][]byte, _ error) {
	var reply *mirrorpb.GrantsReply
	err := admin.Stream(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		reply, err = mirrorpb.NewMirrorsClient(conn).Grants(ctx, &mirrorpb.GrantsRequest{Top: uint64(top), SinceNanos: since.UnixNano()})
		return err
	})
	if code := status.Code(err); code == codes.PermissionDenied || code == codes.Unimplemented {
		return func(a *dfs.Attr) bool { return a.Area == a.Ino }, nil, nil
	}
	return func(a *dfs.Attr) bool {
		_, has := slices.BinarySearch(reply.Folders, uint64(a.Ino))
		return has
	}, reply.GetVacant(), err
}
