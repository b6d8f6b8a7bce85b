package client

import (
	"sync"
	"sync/atomic"

	"dfs"
	"dfs/client/internal/lease"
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
		n := min(len(g.queue), lease.ReturnsMax)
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
	fs.link.SendReturn(&metapb.ReturnRequest{Leases: back})
}
