package settings

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/adminclient"
	"dfs/proto/mirrorpb"
)

// Granted returns a test for the folders below top to which mounts, S3 keys or buckets are limited.
// Only an admin learns that, and only from new masters. For others, each subvolume counts.
func Granted(ctx context.Context, admin *adminclient.Client, top dfs.Ino) (func(*dfs.Attr) bool, error) {
	var reply *mirrorpb.GrantsReply
	err := admin.Stream(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		reply, err = mirrorpb.NewMirrorsClient(conn).Grants(ctx, &mirrorpb.GrantsRequest{Top: uint64(top)})
		return err
	})
	if code := status.Code(err); code == codes.PermissionDenied || code == codes.Unimplemented {
		return func(a *dfs.Attr) bool { return a.Area == a.Ino }, nil
	}
	return func(a *dfs.Attr) bool {
		_, has := slices.BinarySearch(reply.Folders, uint64(a.Ino))
		return has
	}, err
}
