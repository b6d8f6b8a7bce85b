package server

import (
	"context"

	"dfs/proto/chunkpb"
)

// testify adds this server's time and mark to the reply of a ping, and keeps the leader's new mark.
func (s *Server) testify(ctx context.Context, req *chunkpb.PingRequest, out *chunkpb.PingReply) *chunkpb.PingReply {
	highest := s.store.Highest()
	s.marks.Testify(out, highest)
	if req.Mark != nil && s.fromMaster(ctx) == nil {
		s.marks.Take(req, highest)
	}
	if req.Stopping && s.fromMaster(ctx) == nil {
		s.stopping.Store(true)
	}
	out.Stopping = s.stopping.Load()
	out.TimeSeconds = s.cfg.Now().Unix()
	return out
}
