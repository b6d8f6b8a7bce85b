package queue

import (
	"context"
	"sync"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

const unflushedMax = 4096 // see metapb.ReturnRequest

// ReportUnflushed tells the leader which files keep its FLUSH_ALL waiting, until all are done or ctx ends. Their class of disks
// may be down or full, which must not hold up the snapshots of other subvolumes.
func ReportUnflushed[File comparable](ctx context.Context, q *Queue, number uint64, last map[File]uint64, unflushed func(File, uint64) (dfs.Ino, bool)) (await func()) {
	var wg sync.WaitGroup
	wg.Go(func() {
		for reported := unflushedMax + 1; reported > 0 && wait.For(ctx, time.Second); {
			req := &metapb.ReturnRequest{FlushedPartly: number}
			for file, seq := range last {
				if ino, waits := unflushed(file, seq); waits {
					req.Unflushed = append(req.Unflushed, uint64(ino))
				}
			}
			if len(req.Unflushed) < reported && q.Flush(ctx) == nil {
				reported = len(req.Unflushed)
				q.link.SendReturn(req)
			}
		}
	})
	return wg.Wait
}
