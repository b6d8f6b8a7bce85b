package group

import (
	"context"
	"sync"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// mapLookEvery is the least time between looks for a new map.
const mapLookEvery = 5 * time.Millisecond

// mapWatch has the cluster map of this master, converted once for all watchers.
type mapWatch struct {
	mu      sync.Mutex
	m       *dfs.ClusterMap
	message *metapb.ClusterMap // as the wire has it
	changed wait.News
}

func (w *mapWatch) set(m *dfs.ClusterMap) {
	message := rpc.ClusterMapToProto(m)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.m, w.message = m, message
	w.changed.Wake()
}

// get returns the map, nil before there is any, and a channel that is closed at the next change. The caller changes
// neither form.
func (w *mapWatch) get() (*dfs.ClusterMap, *metapb.ClusterMap, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.m, w.message, w.changed.Next()
}

// Map returns the map as this master had it a moment ago.
func (g *Group) Map() *dfs.ClusterMap {
	if m, _, _ := g.maps.get(); m != nil {
		return m
	}
	return &dfs.ClusterMap{}
}

// NextMap returns the map, nil before there is any, and a channel that is closed at the next change.
func (g *Group) NextMap() (*dfs.ClusterMap, <-chan struct{}) {
	m, _, changed := g.maps.get()
	return m, changed
}

// FollowMap keeps the map up to date with the applied commands.
func (g *Group) FollowMap() {
	for g.ctx.Err() == nil {
		seen := g.node.Applied()
		if err := g.LookAtMap(); err != nil {
			g.cfg.Logger.Error("cannot read the cluster map", "err", err)
			if !wait.For(g.ctx, time.Second) {
				return
			}
		}
		if err := g.node.WaitApplied(g.ctx, seen); err != nil {
			return // the node or this master has ended
		}
		if !wait.For(g.ctx, mapLookEvery) {
			return
		}
	}
}

// LookAtMap brings the map up to date now.
func (g *Group) LookAtMap() error {
	var m *dfs.ClusterMap
	have := g.Map().Epoch
	err := g.node.LocalRead(func(v meta.View) error {
		epoch, err := v.Epoch()
		if err != nil || epoch == have {
			return err
		}
		m, err = v.Map()
		return err
	})
	if err == nil && m != nil {
		g.maps.set(m)
		g.cfg.Pool.AllowClear(!m.Security().Required)
		g.cfg.MapChanged()
	}
	return err
}

// WatchMap sends the map now and after each change. Every master answers, so one that lags may send an older map.
func (g *Group) WatchMap(req *metapb.WatchMapRequest, out metapb.Cluster_WatchMapServer) error {
	sent := req.Epoch
	if err := g.LookAtMap(); err != nil { // the caller may know of a change that this look finds
		return err
	}
	for {
		_, message, changed := g.maps.get()
		if message != nil && message.Epoch > sent {
			if err := out.Send(message); err != nil {
				return err
			}
			sent = message.Epoch
		}
		select {
		case <-changed:
		case <-out.Context().Done():
			return context.Cause(out.Context())
		case <-g.ctx.Done():
			return rpc.Unavailable("this master is ending")
		}
	}
}
