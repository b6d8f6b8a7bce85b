package rpc

import (
	"context"

	"google.golang.org/grpc/metadata"
)

const ungatedKey = "dfs-ungated"

// Ungated is for the requests of root that need only dfs.Attr.OldMode. The leader then shows each folder of a snapshot as closed,
// which costs the same at any depth. It gives no right.
func Ungated(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, ungatedKey, "1")
}

// IsUngated reports whether the caller of a request has used Ungated.
func IsUngated(ctx context.Context) bool {
	return metadata.ValueFromIncomingContext(ctx, ungatedKey) != nil
}
