package server

import (
	"dfs"
	"dfs/internal/reach"
	"dfs/proto/metapb"
)

// newWatcher returns the part of a server that reports the other chunk servers which it cannot reach.
func newWatcher(s *Server) *reach.Watcher {
	return reach.NewWatcher(reach.Config{
		Pool: s.pool, Logger: s.logger, Map: s.clusterMap.Load, Masters: s.masters.Addrs,
		Self: func() *metapb.ReportPeersRequest { return &metapb.ReportPeersRequest{Daemon: uint64(s.ID())} },
		Patrol: func() (peers []reach.Peer) {
			m := s.clusterMap.Load()
			for i := 0; m != nil && i < len(m.Servers); i++ {
				if x := &m.Servers[i]; x.ID != s.ID() && x.State == dfs.ServerUp {
					peers = append(peers, reach.Peer{Server: x.ID})
				}
			}
			return peers
		},
	})
}
