package client

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/internal/mapchange"
	"dfs/proto/metapb"
)

// watchLoop keeps the cluster map up to date.
func (fs *FS) watchLoop() {
	fs.fetcher.Disk().NoteMap(fs.cluster.Load()) // that map may be older than the cache
	for fs.ctx.Err() == nil {
		awake, _ := fs.rest.awake(fs.ctx) // it has ended if this fails
		err := fs.masters.CallStream(awake, func(ctx context.Context, conn *grpc.ClientConn) error {
			return mapchange.Watch(ctx, metapb.NewClusterClient(conn), fs.cluster.Load(), fs.setMap)
		})
		if err != nil && awake.Err() == nil {
			fs.cfg.Logger.Debug("map stream ended", "err", err)
			fs.retryAfter(err, beatPause)
		}
	}
}

func (fs *FS) setMap(m *dfs.ClusterMap) {
	for {
		old := fs.cluster.Load()
		if old != nil && m.Epoch <= old.Epoch {
			return
		}
		if fs.cluster.CompareAndSwap(old, m) {
			break
		}
	}
	fs.pool.AllowClear(!m.Security().Required)
	fs.mapSecures.Wake()
	fs.fetcher.Disk().NoteMap(m)
	for _, a := range *fs.appenders.Load() {
		a.SetMap(m)
	}
}

// refresh requests the map once.
func (fs *FS) refresh(ctx context.Context) error {
	return fs.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		m, err := mapchange.Fetch(ctx, metapb.NewClusterClient(conn), fs.cluster.Load())
		if err != nil {
			return err
		}
		fs.setMap(m)
		return nil
	})
}

// mapLate requests the map if the stream has not brought an epoch that a heartbeat has named.
func (fs *FS) mapLate(epoch uint64) {
	if !fs.rest.asleep.Load() { // else there is no stream
		fs.sleep(beatPause)
	}
	if m := fs.cluster.Load(); m != nil && uint64(m.Epoch) >= epoch {
		return
	}
	ctx, cancel := context.WithTimeout(fs.ctx, 2*time.Second)
	defer cancel()
	if err := fs.refresh(ctx); err != nil && fs.ctx.Err() == nil {
		fs.cfg.Logger.Warn("cannot get the cluster map", "err", err)
	}
}

// waitMap returns the map, and waits for the first.
func (fs *FS) waitMap(ctx context.Context) (*dfs.ClusterMap, error) {
	if m := fs.cluster.Load(); m != nil {
		return m, nil
	}
	if err := fs.refresh(ctx); err != nil {
		return nil, fmt.Errorf("no cluster map: %w", err)
	}
	return fs.cluster.Load(), nil
}
