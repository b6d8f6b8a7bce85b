package client

import (
	"context"

	"dfs/client/internal/lease"
	"dfs/client/internal/session"
)

// query sends a request whose reply may be cached. The order of its steps matters:
//  1. take the request time, so that each later change makes the reply stale;
//  2. flush the queued changes of the subject;
//  3. send the request, and unpack the errno of the reply;
//  4. cache the leases and the attributes of the reply, if it is not stale.
//
// The reply is nil only if the call has failed.
func query[Request, Reply any](ctx context.Context, fs *FS, about lease.Subject, call session.Method[Request, Reply], request func(session uint64) Request) (at lease.RequestTime, reply Reply, err error) {
	at, reply, err = askFlushed(ctx, fs, about, call, request)
	fs.leases.CacheReply(at, reply)
	return at, reply, err
}

// askFlushed is query without the last step.
func askFlushed[Request, Reply any](ctx context.Context, fs *FS, about lease.Subject, call session.Method[Request, Reply], request func(session uint64) Request) (at lease.RequestTime, reply Reply, err error) {
	at = fs.leases.RequestTime()
	if fs.leases.HasQueued(about) {
		if err := fs.changes.FlushInTime(ctx); err != nil {
			return at, reply, err
		}
	}
	reply, err = session.Ask(ctx, fs.link, call, request)
	return at, reply, err
}
