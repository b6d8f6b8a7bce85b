package server

import (
	"fmt"

	"google.golang.org/grpc"

	"dfs"
	"dfs/proto/chunkpb"
)

const fetchFrame = 512 << 10 // bytes in one message of Fetch

// Fetch streams a part of a fragment's file. An empty part says that the caller could not use the record there, and
// has the fragment verified. Older servers ignore that.
func (s *Server) Fetch(req *chunkpb.FetchRequest, out grpc.ServerStreamingServer[chunkpb.FetchReply]) error {
	if err := s.check(req.Cluster); err != nil {
		return err
	}
	if s.repairs.exchanges.has(dfs.ChunkID(req.Chunk)) {
		errno, text := verdict(fmt.Errorf("it is being replaced by another fragment: %w", dfs.EAGAIN))
		return out.Send(&chunkpb.FetchReply{Errno: errno, Error: text})
	}
	if req.From == req.To {
		s.suspect(dfs.ChunkID(req.Chunk))
	}
	for off := req.From; off < min(req.To, dfs.ChunkBytes); {
		buf := make([]byte, min(fetchFrame, req.To-off)) // gRPC may still read the previous one
		raw, err := s.store.ReadRaw(dfs.ChunkID(req.Chunk), off, buf)
		if err != nil {
			errno, text := verdict(err)
			return out.Send(&chunkpb.FetchReply{Errno: errno, Error: text})
		}
		if len(raw.Data) == 0 {
			return nil
		}
		if err := out.Send(&chunkpb.FetchReply{Fragment: raw.Fragment, Session: uint64(raw.Session), Data: raw.Data}); err != nil {
			return err
		}
		off += uint32(len(raw.Data))
	}
	return nil
}
