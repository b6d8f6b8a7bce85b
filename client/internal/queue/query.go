package queue

import (
	"context"

	"dfs/client/internal/lease"
	"dfs/client/internal/session"
)

// Query sends a request whose reply may be cached. The order of its steps matters:
//  1. take the request time, so that each later change makes the reply stale;
//  2. flush the queued changes of the subject;
//  3. send the request, and unpack the errno of the reply;
//  4. cache the leases and the attributes of the reply, if it is not stale.
//
// The reply is nil only if the call has failed.
func Query[Request, Reply any](ctx context.Context, q *Queue, about lease.Subject, call session.Method[Request, Reply], request func(session uint64) Request) (at lease.RequestTime, reply Reply, err error) {
	at, reply, err = AskFlushed(ctx, q, about, call, request)
	q.leases.CacheReply(at, reply)
	return at, reply, err
}

// AskFlushed is Query without the last step.
func AskFlushed[Request, Reply any](ctx context.Context, q *Queue, about lease.Subject, call session.Method[Request, Reply], request func(session uint64) Request) (at lease.RequestTime, reply Reply, err error) {
	at = q.leases.RequestTime()
	if q.leases.HasQueued(about) {
		if err := q.FlushInTime(ctx); err != nil {
			return at, reply, err
		}
	}
	reply, err = session.Ask(ctx, q.link, call, request)
	return at, reply, err
}
