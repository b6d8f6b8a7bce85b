package group

import (
	"context"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"dfs"
)

// storedKey has, at the start of a stream of messages, the index up to which the receiver is known to have the log.
const storedKey = "dfs-raft-stored"

// expecting adds what this master knows of the receiver's log to a new stream.
func (t *transport) expecting(ctx context.Context, to dfs.NodeID) context.Context {
	if t.g.cfg.Stored == nil {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, storedKey, strconv.FormatUint(t.g.cfg.Stored(to), 10))
}

// refuseCopies ends a stream before its first message if either end runs on a copied folder. So a master on an old copy
// neither gives a vote to a master that knows better, nor gets one.
func (t *transport) refuseCopies(ctx context.Context) error {
	id, addr := sender(ctx)
	t.mu.Lock()
	open := t.heard[id]
	t.mu.Unlock()
	if open != nil && open.addr != addr && open.addr == t.addrOf(id) && t.isAt(id, open.addr) {
		return status.Errorf(codes.AlreadyExists, "master %v runs at %s already", id, open.addr)
	}
	for _, text := range metadata.ValueFromIncomingContext(ctx, storedKey) {
		if index, err := strconv.ParseUint(text, 10, 64); err == nil {
			return t.g.node.Expect(ctx, index)
		}
	}
	return nil
}
