package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client/journal"
	"dfs/internal/activity"
	"dfs/internal/throttle"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// begin gives a change its sequence number.
func (s *session) begin(ctx context.Context) (uint64, error) {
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

// end notes that the reply has arrived, or that no caller waits for it any more: the leader refuses
// a change that arrives later.
func (s *session) end(seq uint64) {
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

func (s *session) acked() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.low
}

// mutate sends one change under a session. It takes effect once at most.
func (k *link) mutate(ctx context.Context, s *session, m *metapb.Mutation) (*metapb.MutateReply, error) {
	defer k.life.activity.Wait(ctx, activity.Leader).End()
	if err := k.rest.enter(ctx); err != nil {
		return nil, err
	}
	defer k.rest.leave()
	seq, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer s.end(seq)
	m.Seq = seq
	r := k.on.receipt(ctx, m)
	if r.Send(s.id, seq); k.life.journal.Frozen() {
		return nil, rpc.ErrClosed
	}
	reply, lost, err := s.send(ctx, k.masters, m)
	switch {
	case err != nil:
		return nil, err
	case reply.Expired && lost:
		return nil, errors.Join(errExpired, errUnknown)
	case reply.Expired:
		return nil, errExpired
	case len(reply.Replies) != 1:
		return nil, fmt.Errorf("the master answered %d changes instead of one", len(reply.Replies))
	}
	noteOutcome(r, reply.Replies[0]) // before the leader may forget the reply
	k.on.orphans(reply.Opened)
	return reply, nil
}

// send sends a change until the leader answers. lost says that an earlier copy may have been carried out.
func (s *session) send(ctx context.Context, masters *rpc.Masters, m *metapb.Mutation) (reply *metapb.MutateReply, lost bool, err error) {
	err = s.throttle.Call(ctx, masters, throttle.MayWait(m), func(ctx context.Context, conn *grpc.ClientConn) (_ *metapb.MutateReply, err error) {
		req := &metapb.MutateRequest{Session: uint64(s.id), Acked: s.acked(), Mutations: []*metapb.Mutation{m}}
		if reply, err = metapb.NewMetaClient(conn).Mutate(ctx, req); err != nil && !throttle.IsRefusal(err) {
			_, _, follower := rpc.IsNotLeader(err)
			lost = lost || !follower
		}
		return reply, err
	})
	return reply, lost, err
}

// request has the leader make one change. If the session has expired before that, it tries again
// under the next one. If the outcome is unknown, the error is errUnknown: a second try could undo
// what other clients have done since.
//
// build makes the change for a session. inos is what it is known to concern. alone is that of
// leases.end.
func (q *changeQueue) request(ctx context.Context, inos []dfs.Ino, build func(ctx context.Context, s *session) (*metapb.Mutation, error)) (r *metapb.MutationReply, alone requestTime, err error) {
	if slices.ContainsFunc(inos, dfs.Ino.IsHidden) {
		return nil, 0, dfs.EROFS
	}
	ctx, cancel := q.life.bound(ctx)
	defer cancel()
	losses := uint64(anyLosses)
	if len(inos) > 0 {
		losses = q.lossCount()
		if err := q.link.announce(ctx); err != nil {
			return nil, 0, err
		}
	}
	for {
		s := q.link.current.Load()
		m, err := build(ctx, s)
		if err == nil {
			var reply *metapb.MutateReply
			reply, alone, err = q.mutateAlone(ctx, s, m, append(q.on.alsoWants(m), inos...), losses)
			if err == nil {
				r = reply.Replies[0]
				return r, alone, rpc.Errno(r.Errno)
			}
		}
		if !errors.Is(err, errExpired) {
			return nil, 0, err
		}
		unknown := errors.Is(err, errUnknown)
		if _, err := q.link.renew(ctx, s); err != nil {
			return nil, 0, err
		}
		if unknown {
			return nil, 0, errUnknown
		}
	}
}

// mutateAlone sends one change after all queued ones, because it may depend on them. Until the
// reply, nothing that it concerns changes in memory. losses is that of changeQueue.refuses.
func (q *changeQueue) mutateAlone(ctx context.Context, s *session, m *metapb.Mutation, inos []dfs.Ino, losses uint64) (reply *metapb.MutateReply, alone requestTime, err error) {
	sent := q.leases.begin(inos) // nothing of these changes in memory from here on
	if err = q.flush(ctx); err == nil {
		err = q.refuses(losses)
	}
	if err != nil {
		return nil, q.leases.end(sent, nil), err
	}
	sent.names = namesOf(m)
	if reply, err = q.link.mutate(ctx, s, m); err != nil && !errors.Is(err, errExpired) {
		seq := m.Seq
		q.life.wg.Go(func() { q.awaitOutcome(s, seq, sent) })
		return nil, 0, err
	}
	return reply, q.leases.end(sent, reply.GetLeases()), err
}

// awaitOutcome ends what leases.begin has begun, for a change whose caller has stopped waiting. It
// sends another change. The reply to that one shows that the leader has made the first, or never
// will, because the client acknowledges all earlier sequence numbers with it. Then awaitOutcome
// invalidates what the first may have changed.
func (q *changeQueue) awaitOutcome(s *session, seq uint64, a sentChange) {
	for q.life.ctx.Err() == nil && q.link.current.Load() == s {
		if s.acked() <= seq {
			q.life.sleep(abandonedPoll)
			continue
		}
		ctx, cancel := q.life.bound(q.life.ctx)
		_, err := q.link.mutate(ctx, s, &metapb.Mutation{Op: &metapb.Mutation_GrantIds{GrantIds: &metapb.GrantIDs{}}})
		cancel()
		if err == nil || errors.Is(err, errExpired) || rpc.IsRevoked(err) {
			break
		}
		q.life.sleep(beatPause)
	}
	q.leases.endUnknown(a)
	q.on.unknown(a.inos)
}

const abandonedPoll = 5 * time.Millisecond

// apply is request for a change that does not depend on the session.
func (q *changeQueue) apply(ctx context.Context, m *metapb.Mutation, inos ...dfs.Ino) (r *metapb.MutationReply, alone requestTime, err error) {
	return q.request(ctx, inos, func(context.Context, *session) (*metapb.Mutation, error) { return m, nil })
}
