package client

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// roomPause is the time between two requests for room.
const roomPause = 250 * time.Millisecond

// roomAsks is what the leader has said last of room on full chunk servers, by Config.Clock.
type roomAsks struct{ coming, none atomic.Int64 }

// awaitRoom waits a moment while the leader frees scheduled snapshots and trash. It reports false if the leader has
// nothing to free, or ctx ends: then the chunk servers are full.
func (k *link) awaitRoom(ctx context.Context) bool {
	now := k.life.clock()
	if k.rules()&(dfs.RuleSnapshots|dfs.RuleTrash) == 0 || now < k.room.none.Load() {
		return false
	}
	if now >= k.room.coming.Load() {
		reply, err := ask(ctx, k, metapb.MetaClient.MakeRoom, func(uint64) *metapb.MakeRoomRequest { return &metapb.MakeRoomRequest{} })
		if err != nil || !reply.Coming {
			k.room.none.Store(now + int64(roomPause))
			return false
		}
		k.room.coming.Store(now + int64(roomPause))
	}
	return wait.For(ctx, roomPause)
}

// waitCommitted waits until the pieces up to seq are committed or have failed, also while the leader makes room for them.
func (in *inode) waitCommitted(ctx context.Context, seq uint64) error {
	defer in.waitForChunks(ctx).End()
	for full := false; ; full = true {
		err := in.file.Wait(ctx, seq)
		if full && errors.Is(err, context.DeadlineExceeded) {
			return dfs.ENOSPC
		}
		if !errors.Is(err, dfs.ENOSPC) || !in.fs.link.awaitRoom(ctx) {
			return err
		}
	}
}
