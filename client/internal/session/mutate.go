package session

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"

	"dfs/client/journal"
	"dfs/internal/activity"
	"dfs/internal/protocol/allowance"
	"dfs/internal/protocol/throttle"
	"dfs/internal/receipt"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Begin gives a change its sequence number.
func (s *Session) Begin(ctx context.Context) (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.next-s.low >= pendingMax {
		if err := s.room.Wait(ctx, &s.mu); err != nil {
			return 0, err
		}
	}
	seq := s.next
	s.next++
	s.journal.Set(journal.NextSeq, s.next)
	if s.journal.Frozen() { // the next process uses this number
		return 0, rpc.ErrClosed
	}
	s.pending[seq] = struct{}{}
	return seq, nil
}

// End notes that the reply has arrived, or that no caller waits for it any more: the leader refuses
// a change that arrives later.
func (s *Session) End(seq uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.journal.Frozen() { // the next process may need the reply
		return
	}
	delete(s.pending, seq)
	for s.low < s.next {
		if _, ok := s.pending[s.low]; ok {
			break
		}
		s.low++
	}
	if s.next-s.low < pendingMax {
		s.room.Wake()
	}
}

// Acked returns the sequence number below which the leader may forget its replies.
func (s *Session) Acked() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.low
}

// Mutate sends one change under a session. It takes effect once at most.
func (k *Link) Mutate(ctx context.Context, s *Session, m *metapb.Mutation) (*metapb.MutateReply, error) {
	defer k.life.Activity.Wait(ctx, activity.Leader).End()
	if err := k.Rest.Enter(ctx); err != nil {
		return nil, err
	}
	defer k.Rest.Leave()
	seq, err := s.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer s.End(seq)
	if m.Seq = seq; throttle.MayWait(m) { // rate limits count neither write-back nor locks
		k.life.Rates.Own().Charge(allowance.Operations, 1)
	}
	r := k.on.Receipt(ctx, m)
	if r.Send(s.ID, seq); k.life.Journal.Load().Frozen() {
		return nil, rpc.ErrClosed
	}
	reply, lost, err := s.send(ctx, k.Masters, m)
	for err == nil && lost && len(reply.Replies) == 1 && reply.Replies[0].Yield != 0 {
		m.Locked = nil // an earlier copy may have been carried out, and only the state knows that
		reply, _, err = s.send(ctx, k.Masters, m)
	}
	switch {
	case err != nil:
		return nil, err
	case reply.Expired && lost:
		return nil, errors.Join(ErrExpired, ErrUnknown)
	case reply.Expired:
		return nil, ErrExpired
	case len(reply.Replies) != 1:
		return nil, fmt.Errorf("the master answered %d changes instead of one", len(reply.Replies))
	}
	NoteOutcome(r, reply.Replies[0]) // before the leader may forget the reply
	k.on.Orphans(reply.Opened)
	return reply, nil
}

// send sends a change until the leader answers. lost says that an earlier copy may have been carried out.
func (s *Session) send(ctx context.Context, masters *rpc.Masters, m *metapb.Mutation) (reply *metapb.MutateReply, lost bool, err error) {
	err = s.Throttle.Call(ctx, masters, throttle.MayWait(m), func(ctx context.Context, conn *grpc.ClientConn) (_ *metapb.MutateReply, err error) {
		req := &metapb.MutateRequest{Session: uint64(s.ID), Acked: s.Acked(), Mutations: []*metapb.Mutation{m}}
		if reply, err = metapb.NewMetaClient(conn).Mutate(ctx, req); err != nil && !throttle.IsRefusal(err) {
			_, _, follower := rpc.IsNotLeader(err)
			lost = lost || !follower
		}
		return reply, err
	})
	return reply, lost, err
}

// NoteOutcome notes the leader's reply. A change that has failed, or is not the last step of its request, can be made again.
func NoteOutcome(r *receipt.Receipt, reply *metapb.MutationReply) {
	switch {
	case reply.Errno != 0 || reply.Existed || reply.More:
		r.Become(receipt.Begun)
	case reply.Copied > 0:
		r.Finish(reply.Copied | receipt.Bytes)
	default:
		r.Finish(reply.Attr.GetIno())
	}
}
