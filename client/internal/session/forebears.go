package session

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// Sustain keeps the sessions of a mount's earlier processes alive until ctx ends. A takeover of many files takes longer than
// they would last. It sends an empty move of locks, which does nothing on an older leader.
func (k *Link) Sustain(ctx context.Context, sessions []dfs.SessionID) {
	for len(sessions) > 0 && wait.For(ctx, time.Second/2) {
		for _, id := range sessions {
			req := &metapb.CloseSessionRequest{Session: uint64(id), Heir: k.ID(), Locks: []*metapb.LockMove{{}}}
			_ = k.Masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error { // the takeover meets the same error
				_, err := metapb.NewMetaClient(conn).CloseSession(ctx, req)
				return err
			})
		}
	}
}
