package daemon

import (
	"context"
	"sync/atomic"
	"time"

	"dfs/mirror/snapshot"
	"dfs/proto/mirrorpb"
)

// meter counts the work of one step.
type meter struct {
	step                                 string
	began                                time.Time
	files, bytes, totalFiles, totalBytes atomic.Uint64
}

func newMeter(step string) *meter { return &meter{step: step, began: time.Now()} }

func (m *meter) advance(files, bytes uint64) {
	m.files.Add(files)
	m.bytes.Add(bytes)
}

// count finds the totals beside the work, which does not wait for them.
func (m *meter) count(ctx context.Context, d *snapshot.Delta) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if files, bytes, err := d.Count(ctx); err == nil {
			m.totalFiles.Store(files)
			m.totalBytes.Store(bytes)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

func (m *meter) progress() *mirrorpb.Progress {
	if m == nil {
		return nil
	}
	return &mirrorpb.Progress{
		Step: m.step, Files: m.files.Load(), Bytes: m.bytes.Load(), TotalFiles: m.totalFiles.Load(), TotalBytes: m.totalBytes.Load(), Nanos: int64(time.Since(m.began)),
	}
}
