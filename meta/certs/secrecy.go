package certs

import (
	"context"

	"dfs/auth"
	"dfs/gossip"
	"dfs/rpc"
)

// Secrecy returns how gossip is protected. A master without an authority or a map of the cluster has them in a moment.
func (s *Service) Secrecy() gossip.Secrecy {
	return gossip.Secrecy{Key: s.gossipKey(), Required: s.group.Map().Security().Required}
}

func (s *Service) gossipKey() []byte {
	a := s.authority.Load()
	if a == nil {
		return nil
	}
	key, err := a.GossipKey()
	if err != nil {
		s.cfg.Logger.Error("no key for gossip", "err", err)
	}
	return key
}

// GossipKeyFor returns the key for a chunk server, if the call proves that it is one.
func (s *Service) GossipKeyFor(ctx context.Context) []byte {
	if rpc.Identity(ctx).Role != auth.Chunk {
		return nil
	}
	return s.gossipKey()
}
