package server

import (
	"cmp"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/chunk"
	"dfs/proto/chunkpb"
	"dfs/proto/metapb"
)

// verifyMax is how many fragments one request may name.
const verifyMax = 4096

// Verify reads fragments that should be here, at the rate of repair. It sends one reply for each, in order.
func (s *Server) Verify(req *chunkpb.VerifyRequest, out grpc.ServerStreamingServer[chunkpb.VerifyReply]) error {
	if err := s.check(req.Cluster); err != nil {
		return err
	}
	if len(req.Fragments) > verifyMax {
		return status.Errorf(codes.InvalidArgument, "%d fragments to verify, at most %d at once", len(req.Fragments), verifyMax)
	}
	ctx := out.Context()
	for _, f := range req.Fragments {
		id := dfs.ChunkID(f.Chunk)
		var err error
		known := s.repairs.damage.has(id)
		switch info, ok := s.store.Stat(id); {
		case !ok:
			err = fmt.Errorf("it is not here: %w", dfs.ENOENT)
		case info.Starved != nil:
			err = info.Starved
		case f.End < dfs.FirstRecord:
			err = fmt.Errorf("no fragment ends at %d: %w", f.End, dfs.EINVAL)
		case s.lacks(&metapb.Fragment{Chunk: f.Chunk, Fragment: f.Fragment, End: f.End}):
			err = fmt.Errorf("the fragment has %d of %d bytes, damaged: %v: %w", cmp.Or(info.CutAt, info.End), f.End, info.Damaged, dfs.EIO)
		case req.Quick && known: // not paced, because the caller expects a quick answer
			err = s.store.Verify(id, f.End, func(int) error { return ctx.Err() })
		case req.Quick:
			err = s.store.Look(id, f.End)
		default:
			err = s.store.Verify(id, f.End, s.paceRead(ctx, id))
		}
		var holes []uint32
		if err == nil && f.Holes {
			holes, err = s.store.Holes(id, f.End)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if chunk.IsStarved(err) {
			return status.Error(codes.Unavailable, err.Error())
		}
		if err != nil && req.Repair && !errors.Is(err, chunk.ErrHung) {
			s.repairs.noteMissing(id)
			s.repairs.retry()
			s.repairs.kick.Wake()
		}
		if err != nil && s.store.Away(id) {
			err = fmt.Errorf("its disk fails or does not answer: %w", dfs.ENODEV)
		}
		if err != nil || known {
			s.repairs.damage.note(id, err, req.Repair)
		}
		if errors.Is(err, dfs.EIO) && s.store.Denied(id) {
			err = fmt.Errorf("its file has a wrong owner or mode: %w", dfs.EACCES)
		}
		errno, text := verdict(err)
		if err := out.Send(&chunkpb.VerifyReply{Chunk: f.Chunk, Errno: errno, Error: text, Holes: holes}); err != nil {
			return err
		}
	}
	return nil
}
