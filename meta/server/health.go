package server

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/gossip"
	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/chunkpb"
	"dfs/proto/metapb"
)

// ReportServer looks at a server that did not answer a client.
func (s *Server) ReportServer(ctx context.Context, req *metapb.ReportServerRequest) (*metapb.ReportServerReply, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	var m *dfs.ClusterMap
	if err := s.read(ctx, func(v meta.View) (err error) { m, err = v.Map(); return err }); err != nil {
		return nil, err
	}
	server := m.Server(dfs.NodeID(req.Server))
	if server == nil {
		return nil, status.Errorf(codes.NotFound, "no chunk server has the id %v", dfs.NodeID(req.Server))
	}
	if server.State != dfs.ServerUp { // decided already
		return &metapb.ReportServerReply{Epoch: uint64(m.Epoch), Up: server.State == dfs.ServerDrain}, nil
	}
	// Many clients report the same server at once. So it is probed once, also when the first of these clients has
	// gone.
	result := l.probes.DoChan(server.ID.String(), func() (any, error) {
		if s.probe(l.ctx, server) {
			return &metapb.ReportServerReply{Epoch: uint64(m.Epoch), Up: true}, nil
		}
		if err := l.ctx.Err(); err != nil {
			return nil, err
		}
		s.logger.Warn("a chunk server does not answer", "server", server.Name, "reported", req.Reason)
		epoch, err := l.setState(l.ctx, server, dfs.ServerDown)
		return &metapb.ReportServerReply{Epoch: uint64(epoch)}, err
	})
	select {
	case r := <-result:
		if r.Err != nil {
			return nil, s.failure(r.Err)
		}
		return r.Val.(*metapb.ReportServerReply), nil
	case <-ctx.Done():
		return nil, s.failure(ctx.Err())
	}
}

// probe asks a server whether it can work. It tries again later, because the server may be about to listen, or the
// connection may have to be made anew.
func (s *Server) probe(ctx context.Context, server *dfs.Server) bool {
	for try := 1; ; try++ {
		next := time.After(probeTimeout)
		if s.ping(ctx, server) == nil {
			return true
		}
		if try == probeTries {
			return false
		}
		select {
		case <-next:
		case <-ctx.Done():
			return false
		}
	}
}

func (s *Server) ping(ctx context.Context, server *dfs.Server) error {
	_, err := s.condition(ctx, server)
	return err
}

// condition asks a server itself how its disks are. Any member can say anything about another one by gossip.
func (s *Server) condition(ctx context.Context, server *dfs.Server) (*chunkpb.PingReply, error) {
	if s.mapNow().Revoked(uint64(server.ID)) {
		return nil, fmt.Errorf("the certificate of chunk server %s is revoked", server.Name)
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := s.pool.ConnTo(server.Addr, server.ID)
	if err != nil {
		return nil, err
	}
	r, err := chunkpb.NewChunkClient(conn).Ping(ctx, &chunkpb.PingRequest{Cluster: s.cluster.Load()}, grpc.WaitForReady(false))
	if err != nil {
		return nil, err
	}
	if r.Server != uint64(server.ID) {
		return nil, fmt.Errorf("another server answers at %s", server.Addr)
	}
	return r, nil
}

// watchServers keeps the map in line with gossip.
func (l *leadership) watchServers() {
	began := time.Now()
	for {
		var changes <-chan struct{}
		if g := l.s.gossipNode(); g != nil {
			changes = g.Changes()
		}
		timer := time.NewTimer(serversEvery)
		select {
		case <-changes:
		case <-l.look:
		case <-timer.C:
		case <-l.ctx.Done():
			timer.Stop()
			return
		}
		timer.Stop()
		l.log("cannot compare the chunk servers with the cluster map", l.lookAtServers(time.Since(began) > bootstrapGrace))
	}
}

// lookAtServers brings the map in line with the chunk servers. Until gossip has met all, a server that it does not know
// counts as alive.
func (l *leadership) lookAtServers(complete bool) error {
	var m *dfs.ClusterMap
	alive, frozen := l.gossiped()
	if err := l.s.node.Read(l.ctx, func(v meta.View) (err error) { m, err = v.Map(); return err }); err != nil {
		return err
	}
	if l.s.gossipNode() != nil {
		l.silent.look(m, alive, time.Now())
	}
	states := l.observe(m, alive, complete)
	if l.ctx.Err() != nil {
		return l.ctx.Err()
	}
	l.noteAway(m)
	l.drainFrozen(m, frozen)
	return l.setStates(m, states)
}

// gossiped returns the chunk servers that gossip knows as alive, and those of them whose disks can only be read.
func (l *leadership) gossiped() (alive, frozen map[dfs.NodeID]bool) {
	alive, frozen = map[dfs.NodeID]bool{}, map[dfs.NodeID]bool{}
	if g := l.s.gossipNode(); g != nil {
		for _, x := range g.Members() {
			if x.Role == gossip.RoleChunk && x.Alive && x.Trouble&gossip.DisksDead == 0 {
				alive[x.ID], frozen[x.ID] = true, x.Trouble&gossip.DisksFrozen != 0
			}
		}
	}
	return alive, frozen
}

// observe returns the state that each server of the map should have. It asks those in doubt, all at the same time, so
// that one that hangs delays no other.
func (l *leadership) observe(m *dfs.ClusterMap, alive map[dfs.NodeID]bool, complete bool) []dfs.ServerState {
	states := make([]dfs.ServerState, len(m.Servers))
	var wg sync.WaitGroup
	for i := range m.Servers {
		server := &m.Servers[i]
		states[i] = server.State
		switch {
		case serves(m, server.ID) && m.Revoked(uint64(server.ID)): // it may still answer, and must get no more data
			states[i] = dfs.ServerDown
		case serves(m, server.ID) && !alive[server.ID] && complete:
			wg.Go(func() {
				if !l.s.probe(l.ctx, server) {
					states[i] = dfs.ServerDown
				}
			})
		case server.State == dfs.ServerDown:
			wg.Go(func() {
				if l.s.ping(l.ctx, server) == nil {
					states[i] = dfs.ServerUp
					if server.Leaving {
						states[i] = dfs.ServerDrain
					}
				}
			})
		}
	}
	wg.Wait()
	return states
}

// drainFrozen drains the servers whose disks can only be read, if the rest can hold all data.
func (l *leadership) drainFrozen(m *dfs.ClusterMap, frozen map[dfs.NodeID]bool) {
	for i := range m.Servers {
		x := &m.Servers[i]
		if x.State != dfs.ServerUp || !frozen[x.ID] || !holdWithout(m, frozen) {
			continue
		}
		// A server of an older version says this by gossip only.
		r, err := l.s.condition(l.ctx, x)
		if err != nil || r.Trouble != nil && gossip.Trouble(*r.Trouble)&gossip.DisksFrozen == 0 {
			continue
		}
		_, err = l.s.SetServer(l.ctx, &adminpb.SetServerRequest{Name: x.Name, Change: adminpb.SetServerRequest_DRAIN})
		if err != nil {
			l.log("cannot drain a chunk server whose disks can only be read", err)
			continue
		}
		l.s.logger.Warn("the disks of a chunk server can only be read: it is drained", "server", x.Name)
	}
}

// holdWithout reports whether the other servers can hold all data without some.
func holdWithout(m *dfs.ClusterMap, some map[dfs.NodeID]bool) bool {
	servers := slices.Clone(m.Servers)
	for i := range servers {
		if some[servers[i].ID] {
			servers[i].State = dfs.ServerDrain // it takes nothing
		}
	}
	return holdAll(m, servers) == nil
}

// setStates gives the servers of a map their observed states. It also plans the homes anew when that is due.
func (l *leadership) setStates(m *dfs.ClusterMap, states []dfs.ServerState) error {
	same := func(s dfs.Server, state dfs.ServerState) bool { return s.State == state }
	if slices.EqualFunc(m.Servers, states, same) && len(l.absent()) == 0 && l.planStands(m.Epoch) {
		return nil
	}
	_, err := l.changeMap(l.ctx, func(servers []dfs.Server) ([]dfs.Server, error) {
		for i := range servers {
			j := slices.IndexFunc(m.Servers, func(s dfs.Server) bool { return s.ID == servers[i].ID })
			// A server that has changed since was observed later than this.
			if j >= 0 && m.Servers[j] == servers[i] && states[j] != servers[i].State {
				l.s.logger.Warn("chunk server", "server", servers[i].Name, "was", servers[i].State, "is", states[j])
				servers[i].State = states[j]
			}
		}
		return servers, nil
	})
	return err
}
