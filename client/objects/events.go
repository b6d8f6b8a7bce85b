package objects

import (
	"context"

	"dfs/client"
	"dfs/proto/metapb"
)

// Events is client.FS.Events for the bucket, as its user sees it. The events have keys in place of paths. Names that are no
// keys make none.
func (b Bucket) Events(ctx context.Context, q client.EventQuery) (*metapb.ReadFeedReply, error) {
	return b.store.link.ReadFeed(ctx, &metapb.ReadFeedRequest{Bucket: b.scope, After: string(q.After), Kinds: uint32(q.Kinds), Others: q.Others, NoWait: q.NoWait})
}
