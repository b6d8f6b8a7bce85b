package repair

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"dfs"
	"dfs/proto/chunkpb"
)

// Bounds of a request to verify fragments.
const (
	verifyPage  = 1024
	lookSilence = 10 * time.Second // for one header
	readSilence = 10 * time.Minute // for one fragment, at the rate of repair
)

// verifyOn has a server check fragments, and calls result with each answer. Without an answer nothing is known of a fragment.
func (kp *Keeper) verifyOn(server dfs.NodeID, req *chunkpb.VerifyRequest, result func(id dfs.ChunkID, whole bool)) error {
	m, patience := kp.group.Map(), readSilence
	if !Serves(m, server) {
		return dfs.ENODEV
	}
	conn, err := kp.group.Pool().ConnTo(m.Server(server).Addr, server)
	if err != nil {
		return err
	}
	if req.Quick {
		patience = lookSilence
	}
	ctx, cancel := context.WithCancel(kp.ctx)
	defer cancel()
	silence := time.AfterFunc(patience, cancel)
	defer silence.Stop()
	for page := range slices.Chunk(req.Fragments, verifyPage) {
		stream, err := chunkpb.NewChunkClient(conn).Verify(ctx, &chunkpb.VerifyRequest{Cluster: uint64(m.Cluster), Fragments: page, Quick: req.Quick, Repair: req.Repair})
		if err != nil {
			return err
		}
		for _, f := range page {
			r, err := stream.Recv()
			if err != nil {
				return err
			}
			silence.Reset(patience)
			result(dfs.ChunkID(f.Chunk), r.Errno == 0)
		}
	}
	return nil
}

// fragmentsAt returns what the server at a position has to have of chunks. It leaves out dropped ones.
func (kp *Keeper) fragmentsAt(position int, chunks ...dfs.ChunkID) (list []*chunkpb.VerifyFragment) {
	for _, id := range chunks {
		if end := kp.chunks.record(id).committed; end > 0 {
			list = append(list, &chunkpb.VerifyFragment{Chunk: uint64(id), Fragment: uint32(position), End: end})
		}
	}
	return list
}

// confirmCopies asks the new servers of moves for their copies, and returns the moves with an answer. A server may have lost a disk,
// and no audit covers a group before it has moved. Missing copies are made again.
func (kp *Keeper) confirmCopies(copied []*move) (confirmed []*move) {
	var asking sync.WaitGroup
	v := &kp.moves
	for _, mv := range copied {
		asking.Go(func() {
			v.mu.Lock()
			done := slices.Collect(maps.Keys(mv.done))
			v.mu.Unlock()
			lost := map[dfs.ChunkID]bool{}
			err := kp.verifyOn(mv.to, &chunkpb.VerifyRequest{Quick: true, Fragments: kp.fragmentsAt(mv.position, done...)},
				func(id dfs.ChunkID, whole bool) { lost[id] = !whole })
			kp.term.Log("a chunk server has not confirmed its copies", err)
			v.mu.Lock()
			defer v.mu.Unlock()
			if maps.DeleteFunc(mv.done, func(id dfs.ChunkID, _ bool) bool { return lost[id] }); err == nil {
				confirmed = append(confirmed, mv)
			}
		})
	}
	asking.Wait()
	return confirmed
}
