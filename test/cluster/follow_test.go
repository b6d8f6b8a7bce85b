package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client/files"
	"dfs/proto/metapb"
)

func TestBucketFollowsARenameThroughAFailover(t *testing.T) {
	withBucket(t, func(t *testing.T, c *Cluster, g gateway, tree *files.FS) {
		c.ok(errors.Join(tree.MkdirAll("tenant", 0o755), tree.Sync()))
		c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			b := &metapb.Bucket{Name: "box", Nonce: 1, Path: []byte("/b/tenant"), Owner: &metapb.Actor{Cred: &metapb.Cred{}}}
			r, err := metapb.NewObjectsClient(conn).PutBucket(ctx, &metapb.PutBucketRequest{Bucket: b, Copied: true})
			return errors.Join(err, dfs.Errno(r.GetErrno()).Err())
		}))
		c.ok(errorOf(g.store.Named(t.Context(), "box")))
		g.wire.cut(true) // its lease keeps the leader from changing the bucket
		done := make(chan error)
		go func() {
			done <- errors.Join(tree.Rename("tenant", "left"), tree.Sync(), tree.Remove("left"), tree.MkdirAll("tenant", 0o755), tree.Sync())
		}()
		time.Sleep(time.Second)
		c.ok(c.transferFrom(c.Leader()))
		c.ok(<-done)
		b, err := gatewayOn(c.cuttable(t, "next")).store.Named(t.Context(), "box")
		c.ok(err)
		is(g.user, "the bucket's path", string(b.Path), "/b/left")
	})
}
