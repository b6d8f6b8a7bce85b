package cluster

import (
	"testing"

	"dfs"
	"dfs/auth"
	"dfs/proto/authpb"
	"dfs/proto/metapb"
)

func TestSquashedGatewayHasNoRootForBuckets(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		ctx, key := t.Context(), c.addAccessKey()
		c.enable(&authpb.EnableRequest{})
		c.certified(1)
		c.ok(c.gatewayAs(t, auth.S3).store.PutBucket(ctx, &metapb.PutBucketRequest{Bucket: &metapb.Bucket{Name: "box", Path: []byte("/"), Owner: &metapb.Actor{Cred: &metapb.Cred{}}}}))
		g := c.gatewayWith(t, auth.S3, dfs.SquashRoot)
		if got, err := g.store.AccessKey(ctx, key.Id); got.GetActor().GetCred().GetUid() != dfs.Nobody {
			t.Errorf("the key of root acts as %v, %v", got.GetActor(), err)
		}
		b, err := g.store.Named(ctx, "box")
		c.ok(err)
		g.refuses(g.store.PutBucket(ctx, &metapb.PutBucketRequest{Bucket: b}), dfs.EACCES)
	})
}
