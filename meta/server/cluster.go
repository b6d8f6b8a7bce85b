package server

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/meta/repair"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Times and bounds of membership.
const (
	promoteEvery  = 200 * time.Millisecond
	promoteBehind = 1000 // entries that a learner may lag when it gets its vote
	memberTimeout = 10 * time.Second
	memberRetry   = 500 * time.Millisecond
	mastersMax    = 9 // more masters would only be slower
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
		if err := l.movedServer(ctx, have, server.Addr); err != nil {
			return nil, err
		}
	}
	server.Weight = max(server.Weight, 1) // a server without weight would get no data
	server.State = dfs.ServerUp
	epoch, err := l.keeper.ChangeServer(func(servers []dfs.Server) ([]dfs.Server, error) {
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
		return repair.WithServer(servers, server)
	})
	if err != nil {
		return nil, s.failure(err)
	}
	l.keeper.WakeServers()
	return &metapb.JoinReply{Cluster: s.cluster.Load(), Epoch: uint64(epoch), Gossip: s.gossipAddrs(), GossipKey: s.certs.GossipKeyFor(ctx)}, nil
}

// movedServer checks the new address of a chunk server: the server must be there, and not at the old address any more.
// Two servers with copies of one disk would otherwise take turns.
func (l *leadership) movedServer(ctx context.Context, have *dfs.Server, addr string) error {
	if have.Addr != addr && l.keeper.Ping(ctx, have) == nil {
		return status.Errorf(codes.AlreadyExists, "chunk server %s runs at %s already: stop one of the two; if the folder is a copy, use an empty one", have.Name, have.Addr)
	}
	return l.s.callers.Check(ctx, have.ID, addr)
}
