package command

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/client/objects"
	"dfs/proto/metapb"
)

// Objects calls the leader's service for S3.
func (g *Env) Objects(ctx context.Context, path string, fn func(context.Context, metapb.ObjectsClient) error) error {
	err := g.Leader(ctx, path, func(ctx context.Context, conn *grpc.ClientConn) error { return fn(ctx, metapb.NewObjectsClient(conn)) })
	if status.Code(err) == codes.Unimplemented {
		return errors.New("the masters are of a version without S3: update them")
	}
	return err
}

// Buckets lists the buckets of S3.
func (g *Env) Buckets(ctx context.Context) (all []*metapb.Bucket, err error) {
	err = g.Objects(ctx, "", func(ctx context.Context, c metapb.ObjectsClient) (err error) {
		all, err = objects.Buckets(ctx, c)
		return err
	})
	return all, err
}
