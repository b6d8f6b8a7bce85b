package gateway

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"time"

	"dfs/client/objects"
	"dfs/internal/activity"
	"dfs/internal/protocol/allowance"
)

// This file keeps requests within the rate limits of their access key, and of the gateway's own certificate.

// Bounds of limited requests.
const (
	// A request waits so long for its turn. Clients give up after three refusals, but wait 30 s or more for an answer.
	ratePatience = 15 * time.Second
	refusalPause = time.Second // before the SlowDown for a request that would wait longer

	keyRequestsMax = requestsMax / 8 // of one limited key under way. Its requests last long, and must leave room for other keys
	largeBlockRate = 16 << 20        // bytes a second from which a transfer is worth the large blocks that all transfers share
	pieceTime      = time.Second / 8 // of the share goes out at once, so that no client waits long for its next bytes
	pieceMin       = 4 << 10
)

// account returns the limits that count for the request now, or nil. A long transfer also obeys one that is set meanwhile.
func (r *request) account() *allowance.Account {
	return r.cfg.Client.Rates().ForKey(r.caller.GetName())
}

// awaitTurn counts the request as one operation. It comes after identify, so that nobody can spend the limit of another's key.
func (r *request) awaitTurn() error {
	account := r.account()
	if account == nil || r.operation == probe {
		return nil
	}
	r.counted = account
	requests, ofKey := account.CountRequests(1)
	if ofKey && requests > keyRequestsMax {
		return slowDown("This key has a rate limit, and too many requests under way. Send fewer at once.")
	}
	if min(account.Share(allowance.Read), account.Share(allowance.Write)) < largeBlockRate*float64(requests) {
		r.ctx = objects.WithSmallBlocks(r.ctx)
	}
	patience := ratePatience
	if -account.Saved(allowance.Operations) > account.Share(allowance.Operations)*ratePatience.Seconds() {
		patience = refusalPause
	}
	ctx, cancel := context.WithTimeout(r.withOperation(), patience)
	defer cancel()
	if account.Take(ctx, allowance.Operations, 1, nil) != nil {
		return slowDown("These requests have a rate limit. Send fewer at once, or ask the admin for a higher one.")
	}
	return nil
}

func slowDown(why string) error { return refusal(http.StatusServiceUnavailable, "SlowDown", why) }

// withOperation returns a context whose waits dfs top shows.
func (r *request) withOperation() context.Context {
	return context.WithValue(r.ctx, activity.OperationKey{}, &r.op)
}

// piece returns how many of n bytes to move at once.
func (r *request) piece(resource allowance.Resource, n int) int {
	return int(min(float64(n), max(r.account().Share(resource)*pieceTime.Seconds(), pieceMin)))
}

// pace waits for the turn of some bytes. The rule for slow clients counts only the time in the connection, and so not this.
func (r *request) pace(resource allowance.Resource, n int) error {
	account := r.account()
	if account == nil || n == 0 {
		return nil
	}
	return account.Take(r.withOperation(), resource, n, nil)
}

// limitedObject is the bytes of an object, within the limit for reading.
type limitedObject struct {
	r    *request
	from source
}

func (o limitedObject) Read(p []byte) (int, error) {
	n, err := o.from.Read(p[:o.r.piece(allowance.Read, len(p))])
	return n, cmp.Or(o.r.pace(allowance.Read, n), err)
}

func (o limitedObject) WriteTo(w io.Writer) (int64, error) {
	return o.from.WriteTo(limitedWriter{o.r, w})
}

// limitedSource is the bytes that a copy reads for their digest. Its client gets no byte meanwhile, and would give up. So after
// ratePatience the rest passes freely.
type limitedSource struct {
	r    *request
	from source
}

func (s limitedSource) Read(p []byte) (int, error) {
	if time.Since(s.r.op.Began) > ratePatience {
		return s.from.Read(p)
	}
	return limitedObject(s).Read(p)
}

type limitedWriter struct {
	r  *request
	to io.Writer
}

func (w limitedWriter) Write(p []byte) (sum int, err error) {
	for sum < len(p) && err == nil {
		n := w.r.piece(allowance.Read, len(p)-sum)
		if err = w.r.pace(allowance.Read, n); err == nil {
			n, err = w.to.Write(p[sum:][:n])
			sum += n
		}
	}
	return sum, err
}
