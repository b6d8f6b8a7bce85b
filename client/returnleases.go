package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/proto/metapb"
)

// returnSenders is how many requests return leases at once. Other leases wait for the next request
// and go together: a program that lists a folder needs the leases on all its files.
const returnSenders = 2

// returnQueue has the leases that the client is returning.
type returnQueue struct {
	recalls atomic.Uint64 // counts the messages that have asked for leases

	mu      sync.Mutex
	queue   []*metapb.Returned
	senders int
}

// returnLeases returns leases to the leader. If returnSenders callers are sending already, one of
// them sends these too.
func (fs *FS) returnLeases(back ...*metapb.Returned) {
	g := &fs.returning
	g.mu.Lock()
	defer g.mu.Unlock()
	g.queue = append(g.queue, back...)
	if g.senders == returnSenders {
		return
	}
	g.senders++
	for len(g.queue) > 0 {
		n := min(len(g.queue), returnsMax)
		now := g.queue[:n:n]
		g.queue = g.queue[n:]
		g.mu.Unlock()
		fs.sendReturns(now)
		g.mu.Lock()
	}
	g.queue = nil
	g.senders--
}

// sendReturns returns leases to the leader, and says which of the inodes are open: under a lease,
// the client opens files without a request.
func (fs *FS) sendReturns(back []*metapb.Returned) {
	fs.files.mu.Lock()
	for _, b := range back {
		if in := fs.files.inodes[dfs.Ino(b.Ino)]; in != nil && in.opens > 0 {
			b.Open, in.registered = true, true
		}
	}
	fs.files.mu.Unlock()
	fs.link.sendReturn(&metapb.ReturnRequest{Leases: back})
}

func (k *link) sendReturn(req *metapb.ReturnRequest) {
	req.Session = k.id()
	ctx, cancel := context.WithTimeout(k.life.ctx, time.Minute)
	defer cancel()
	err := k.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := metapb.NewMetaClient(conn).Return(ctx, req)
		return err
	})
	if err != nil && k.life.ctx.Err() == nil {
		k.life.logger.Warn("cannot return leases", "err", err)
	}
}

const returnsMax = 8 << 10 // in one request
