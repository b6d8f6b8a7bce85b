package server

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Times and bounds of membership.
const (
	serversEvery   = time.Second
	planEvery      = 10 * time.Second       // between plans of the whole map while nothing has changed
	probeTimeout   = 400 * time.Millisecond // of one Ping
	probeTries     = 2
	promoteEvery   = 200 * time.Millisecond
	promoteBehind  = 1000 // entries that a learner may lag when it gets its vote
	memberTimeout  = 10 * time.Second
	memberRetry    = 500 * time.Millisecond
	reportsMax     = 65536 // chunks in one report
	serversMax     = 1024
	mastersMax     = 9    // more masters would only be slower
	homesMax       = 4096 // homes in one change of the map, so that it fits in a message
	mapRetries     = 8
	bootstrapGrace = 10 * time.Second // a new leader's gossip has not met all servers yet
)

// Hello returns this master's identity, and the leader.
func (s *Server) Hello(context.Context, *metapb.HelloRequest) (*metapb.HelloReply, error) {
	st := s.node.Status()
	out := &metapb.HelloReply{
		Cluster: s.cluster.Load(), Node: uint64(s.id.Node), Name: s.cfg.Name, Version: s.cfg.Version,
		Leader: uint64(st.Leader), LeaderAddr: s.group.AddrOf(st.Leader), Term: st.Term, Leading: st.Leading,
		Gossip: s.gossipAddrs(), Level: s.cfg.Level,
	}
	err := s.node.LocalRead(func(v meta.View) error {
		masters, err := v.Masters()
		for _, m := range masters {
			out.Masters = append(out.Masters, m.Addr)
		}
		return err
	})
	return out, err
}

// sameCluster refuses a daemon of another cluster.
func (s *Server) sameCluster(theirs uint64, who string) error {
	if own := s.cluster.Load(); theirs != 0 && theirs != own {
		return status.Errorf(codes.PermissionDenied, "%s is of cluster %v, these masters are of cluster %v: give it the masters of its own cluster, or an empty folder",
			who, dfs.ClusterID(theirs), dfs.ClusterID(own))
	}
	return nil
}

// Join registers a chunk server.
func (s *Server) Join(ctx context.Context, req *metapb.JoinRequest) (*metapb.JoinReply, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	server := rpc.ServerFromProto(req.Server)
	if server.ID == 0 || server.Name == "" || server.Addr == "" {
		return nil, status.Error(codes.InvalidArgument, "a chunk server needs an id, a name and an address")
	}
	for _, text := range []string{server.Name, server.Addr, server.Host, server.Zone} {
		if len(text) > dfs.NameMax {
			return nil, status.Errorf(codes.InvalidArgument, "name, address, host and zone have at most %d bytes", dfs.NameMax)
		}
	}
	if err := checkNames(server.Name, server.Addr, server.Host, server.Zone); err != nil {
		return nil, err
	}
	if err := s.sameCluster(req.Cluster, "chunk server "+server.Name); err != nil {
		return nil, err
	}
	if have := s.mapNow().Server(server.ID); have != nil {
		if err := s.movedServer(ctx, have, server.Addr); err != nil {
			return nil, err
		}
	}
	server.Weight = max(server.Weight, 1) // a server without weight would get no data
	server.State = dfs.ServerUp
	epoch, err := l.changeMap(ctx, func(servers []dfs.Server) ([]dfs.Server, error) {
		for i := range servers {
			switch have := &servers[i]; {
			case have.ID == server.ID:
				if have.State == dfs.ServerGone {
					return nil, status.Errorf(codes.FailedPrecondition, "chunk server %s was removed from the cluster: start it with empty folders", server.Name)
				}
				if have.State == dfs.ServerDrain || have.Leaving {
					server.State = dfs.ServerDrain
				}
				server.Leaving, server.Weighted, server.Until = have.Leaving, have.Weighted, have.Until
				switch {
				case have.Weighted:
					server.Weight = have.Weight
				case have.Told == server.Weight && !req.Weighted: // the size of its disks is the same
					server.Weight, server.Told = have.Weight, have.Told
				}
				servers[i] = server
				return servers, nil
			case have.Name == server.Name && have.State != dfs.ServerGone:
				return nil, status.Errorf(codes.AlreadyExists, "another chunk server is named %s (%v at %s): choose another --name; if that server has lost its disks, 'dfs servers remove %s' first", server.Name, have.ID, have.Addr, have.Name)
			}
		}
		if len(servers) >= serversMax {
			return nil, status.Errorf(codes.ResourceExhausted, "the cluster has %d chunk servers already", serversMax)
		}
		return append(servers, server), nil
	})
	if err != nil {
		return nil, s.failure(err)
	}
	l.look.Wake()
	return &metapb.JoinReply{Cluster: s.cluster.Load(), Epoch: uint64(epoch), Gossip: s.gossipAddrs(), GossipKey: s.gossipKeyFor(ctx)}, nil
}

// movedServer checks the new address of a chunk server: the server must be there, and not at the old address any more.
// Two servers with copies of one disk would otherwise take turns.
func (s *Server) movedServer(ctx context.Context, have *dfs.Server, addr string) error {
	if have.Addr != addr && s.ping(ctx, have) == nil {
		return status.Errorf(codes.AlreadyExists, "chunk server %s runs at %s already: stop one of the two; if the folder is a copy, use an empty one", have.Name, have.Addr)
	}
	return s.callers.Check(ctx, have.ID, addr)
}

// ReportChunks returns those of a server's chunks that it may delete.
func (s *Server) ReportChunks(ctx context.Context, req *metapb.ReportChunksRequest) (*metapb.ReportChunksReply, error) {
	if err := bound("report of chunks", len(req.Chunks), reportsMax); err != nil {
		return nil, err
	}
	if err := s.group.FromServer(ctx, req.Server); err != nil {
		return nil, err
	}
	if l := s.leading.Load(); l != nil {
		l.silent.heard(dfs.NodeID(req.Server))
	}
	chunks := make([]dfs.ChunkID, len(req.Chunks))
	for i, c := range req.Chunks {
		chunks[i] = dfs.ChunkID(c)
	}
	if s.keepsUnknown() {
		return &metapb.ReportChunksReply{}, nil
	}
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	out := &metapb.ReportChunksReply{}
	err := s.read(ctx, func(v meta.View) error {
		free, err := v.Deletable(dfs.NodeID(req.Server), chunks)
		if err != nil {
			return err
		}
		buckets, err := v.Buckets()
		out.Free = nil
		for _, c := range l.moves.without(dfs.NodeID(req.Server), max(buckets, 1), free) {
			out.Free = append(out.Free, uint64(c))
		}
		return err
	})
	return out, err
}
