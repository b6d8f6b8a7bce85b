package fetch

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"dfs"
	"dfs/internal/activity"
	"dfs/rpc"
)

// TestCancelledReadReturnsNoBytes: the caller cancels the read before a server was asked.
func TestCancelledReadReturnsNoBytes(t *testing.T) {
	var m *dfs.ClusterMap
	fr := New(t.Context(), Config{
		OpTimeout: time.Minute, CacheBytes: 1 << 20, Pool: rpc.NewPool(0, nil), Activity: &activity.Recorder{}, Revocation: func() error { return nil },
		Map: func(context.Context) (*dfs.ClusterMap, error) { return m, nil }, Root: func() dfs.Ino { return dfs.RootIno }, Logger: slog.New(slog.DiscardHandler),
	})
	defer fr.cfg.Pool.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	ec, err := dfs.EC(2, 1)
	if err != nil {
		t.Fatal(err)
	}
	for _, layout := range []dfs.Layout{dfs.DefaultLayout, ec} {
		chunk := dfs.MakeChunkID(layout, 7)
		m = &dfs.ClusterMap{
			Epoch: 1, Buckets: 1, Servers: []dfs.Server{{ID: 3, Addr: "127.0.0.1:1", State: dfs.ServerUp}},
			Home: map[dfs.PG][]dfs.NodeID{chunk.PG(1): {3, 3, 3}},
		}
		e := dfs.Extent{Len: 100, Chunk: chunk, Record: 4096, RecordLen: 100}
		if err := fr.Fill(ctx, []Part{{Extent: dfs.FileExtent{Extent: e}, Dst: make([]byte, 100)}}); !errors.Is(err, context.Canceled) {
			t.Errorf("%v: %v", layout, err)
		}
	}
}

func TestOneStallDoesNotOpenTheWindow(t *testing.T) {
	var f flow
	now := time.Now()
	f.fetched(dfs.RecordBytes, now.Add(-time.Millisecond), now)
	f.waited(time.Second, now)
	if cover := time.Duration(f.cover.Load()); cover == 0 || cover > f.horizon()/8 {
		t.Errorf("read-ahead covers %v of %v", cover, f.horizon())
	}
}
