package takeover

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/client/internal/queue"
	"dfs/client/journal"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// sendLocks sends the locks that were set in memory, so that the leader can keep them.
func (e *Left) sendLocks(ctx context.Context) error {
	var unsent []*metapb.Mutation
	for _, f := range e.Files {
		if f.locks == nil {
			continue
		}
		m, err := mutationOf(f.locks)
		if err != nil {
			return err
		}
		for _, l := range m.GetPutLocks().GetLocks() {
			f.Held = append(f.Held, rpc.LockFromProto(l))
		}
		if f.locks.Get(journal.LocksUnsent) != 0 {
			m.Seq = e.nextSeq()
			unsent = append(unsent, m)
		}
	}
	for batch := range slices.Chunk(unsent, queue.LocksMax) {
		made, err := e.send(ctx, batch)
		if err != nil {
			return err
		}
		for _, m := range batch {
			if f := e.Files[dfs.Ino(m.GetPutLocks().Ino)]; made {
				f.locks.Set(journal.LocksUnsent, 0)
			} else {
				f.Flags |= journal.FileLostLocks
			}
		}
	}
	return nil
}

// lockMoves is how many files one request of moveLocks has. The leader takes no more, and one of 0.3.0 only oldLockMoves.
const lockMoves, oldLockMoves = 256, 8

// beyondTakeover is above each sequence number that a process uses before it has taken the mount over.
const beyondTakeover = 1 << 32

// gatherLocks gets the locks of some files from all earlier sessions: a process that died during its takeover may have them.
func (e *Left) gatherLocks(ctx context.Context, earlier []dfs.SessionID, inos []dfs.Ino) error {
	for _, from := range slices.Compact(slices.Sorted(slices.Values(append([]dfs.SessionID{e.Session}, earlier...)))) {
		for batch := range slices.Chunk(inos, lockMoves) {
			err := e.moveLocks(ctx, from, batch)
			if status.Code(err) == codes.InvalidArgument {
				for err = nil; len(batch) > 0 && err == nil; batch = batch[min(len(batch), oldLockMoves):] {
					err = e.moveLocks(ctx, from, batch[:min(len(batch), oldLockMoves)])
				}
			}
			if err != nil {
				return err
			}
		}
	}
	for _, ino := range inos {
		if f := e.Files[ino]; f.Heir != nil {
			f.locks.Set(journal.LocksHolder, uint64(f.Heir.ID))
		}
	}
	return nil
}

// moveLocks has the leader give an earlier session's locks of some files to this client.
func (e *Left) moveLocks(ctx context.Context, from dfs.SessionID, inos []dfs.Ino) error {
	ctx, cancel := e.life.Bound(ctx)
	defer cancel()
	s, skip := e.link.Current.Load(), uint64(0)
	if from != e.Session {
		skip = beyondTakeover
	}
	req := &metapb.CloseSessionRequest{Session: uint64(from), Heir: uint64(s.ID), HeirAcked: s.Acked()}
	for _, ino := range inos {
		seq, err := s.Begin(ctx)
		if err != nil {
			return err
		}
		defer s.End(seq)
		req.Locks = append(req.Locks, &metapb.LockMove{Ino: uint64(ino), Seq: skip + e.nextSeq(), HeirSeq: seq})
	}
	return e.link.Masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		reply, err := metapb.NewMetaClient(conn).CloseSession(ctx, req)
		for _, ino := range inos {
			e.Files[ino].Moved = nil // each move replaces the heir's locks, also one whose reply is lost
			if f := e.Files[ino]; reply.GetMoved() && uint64(from) == cmp.Or(f.locks.Get(journal.LocksHolder), uint64(e.Session)) {
				f.Heir = s
			}
		}
		for _, put := range reply.GetLocks() {
			if f := e.Files[dfs.Ino(put.Ino)]; f != nil && f.Heir == s && reply.Moved {
				for _, l := range put.Locks {
					f.Moved = append(f.Moved, rpc.LockFromProto(l))
				}
			}
		}
		return err
	})
}
