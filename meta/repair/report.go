package repair

import (
	"context"

	"dfs"
	"dfs/meta"
	"dfs/proto/metapb"
)

// ReportChunks returns those of a server's chunks that it may delete.
func (kp *Keeper) ReportChunks(ctx context.Context, req *metapb.ReportChunksRequest) (*metapb.ReportChunksReply, error) {
	if err := bound("report of chunks", len(req.Chunks), reportsMax); err != nil {
		return nil, err
	}
	if err := kp.group.FromServer(ctx, req.Server); err != nil {
		return nil, err
	}
	kp.cfg.Silent.Heard(dfs.NodeID(req.Server))
	chunks := make([]dfs.ChunkID, len(req.Chunks))
	for i, c := range req.Chunks {
		chunks[i] = dfs.ChunkID(c)
	}
	if kp.cfg.KeepsUnknown() {
		return &metapb.ReportChunksReply{}, nil
	}
	out := &metapb.ReportChunksReply{}
	err := kp.group.Read(ctx, func(v meta.View) error {
		free, err := v.Deletable(dfs.NodeID(req.Server), chunks)
		if err != nil {
			return err
		}
		buckets, err := v.Buckets()
		out.Free = nil
		for _, c := range kp.moves.without(dfs.NodeID(req.Server), max(buckets, 1), free) {
			out.Free = append(out.Free, uint64(c))
		}
		return err
	})
	return out, err
}
