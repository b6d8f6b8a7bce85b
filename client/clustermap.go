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
func (k *link) watchLoop() {
	for k.life.ctx.Err() == nil {
		awake, _ := k.rest.awake(k.life.ctx) // it has ended if this fails
		err := k.masters.CallStream(awake, func(ctx context.Context, conn *grpc.ClientConn) error {
			return mapchange.Watch(ctx, metapb.NewClusterClient(conn), k.cluster.Load(), k.setMap)
		})
		if err != nil && awake.Err() == nil {
			k.life.logger.Debug("map stream ended", "err", err)
			k.retryAfter(err, beatPause)
		}
	}
}

func (k *link) setMap(m *dfs.ClusterMap) {
	for {
		old := k.cluster.Load()
		if old != nil && m.Epoch <= old.Epoch {
			return
		}
		if k.cluster.CompareAndSwap(old, m) {
			break
		}
	}
	k.pool.AllowClear(!m.Security().Required)
	k.mapSecures.Wake()
	k.on.newMap(m)
}

// refresh requests the map once.
func (k *link) refresh(ctx context.Context) error {
	return k.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		m, err := mapchange.Fetch(ctx, metapb.NewClusterClient(conn), k.cluster.Load())
		if err != nil {
			return err
		}
		k.setMap(m)
		return nil
	})
}

// mapLate requests the map if the stream has not brought an epoch that a heartbeat has named.
func (k *link) mapLate(epoch uint64) {
	if !k.rest.asleep.Load() { // else there is no stream
		k.life.sleep(beatPause)
	}
	if m := k.cluster.Load(); m != nil && uint64(m.Epoch) >= epoch {
		return
	}
	ctx, cancel := context.WithTimeout(k.life.ctx, 2*time.Second)
	defer cancel()
	if err := k.refresh(ctx); err != nil && k.life.ctx.Err() == nil {
		k.life.logger.Warn("cannot get the cluster map", "err", err)
	}
}

// waitMap returns the map, and waits for the first.
func (k *link) waitMap(ctx context.Context) (*dfs.ClusterMap, error) {
	if m := k.cluster.Load(); m != nil {
		return m, nil
	}
	if err := k.refresh(ctx); err != nil {
		return nil, fmt.Errorf("no cluster map: %w", err)
	}
	return k.cluster.Load(), nil
}
