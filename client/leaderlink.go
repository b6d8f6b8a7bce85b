package client

import (
	"context"
	"sync"
	"sync/atomic"

	"dfs"
	"dfs/internal/era"
	"dfs/internal/reach"
	"dfs/internal/receipt"
	"dfs/internal/skew"
	"dfs/internal/throttle"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// link is a client's way to the leader: the present session, and what the leader has said about the cluster.
type link struct {
	life    *life
	on      linkEvents
	pool    *rpc.Pool
	masters *rpc.Masters
	peers   *reach.Watcher

	current      atomic.Pointer[session]
	cluster      atomic.Pointer[dfs.ClusterMap] // nil before the first
	revoked      atomic.Pointer[error]          // see revocation
	readOnly     bool                           // set before the first request
	takingOver   atomic.Bool                    // the whole mount waits for the requests
	rest         resting
	readThrottle throttle.Throttle
	room         roomAsks
	beating      wait.Kick // the next heartbeat is due
	mapSecures   wait.Kick // a new map may ask for other certificates

	root      atomic.Uint64 // the folder that the certificate is limited to; 0: none
	ruleBits  atomic.Uint32 // dfs.Rules
	full      atomic.Bool   // the masters have no room for new names: the client asks for each
	holdUntil atomic.Int64  // the time until which a snapshot may be under way: see metapb.Recall.hold
	beatAt    atomic.Int64  // the time before the last heartbeat that was answered
	asked     atomic.Uint64 // counts requests that change nothing
	skew      skew.Skew
	progress  era.Watch

	renewMu sync.Mutex
	renewal *renewal // under way; nil: there is none
	leaving bool     // the session is being closed: the client opens no other one
}

// linkEvents is what a link tells its client. It holds no lock meanwhile.
type linkEvents struct {
	expired func() error // opens the next session
	newMap  func(*dfs.ClusterMap)
	orphans func(inos []uint64) // have lost their last name through this session
	// receipt returns the receipt that gets the outcome of a change; nil: none.
	receipt func(context.Context, *metapb.Mutation) *receipt.Receipt
}

// newLink returns a link without a session.
func newLink(lf *life, masters []string, dialer rpc.Dialer, host string, on linkEvents) *link {
	k := &link{life: lf, on: on, pool: rpc.NewPool(0, dialer), beating: wait.NewKick(), mapSecures: wait.NewKick()}
	k.masters = rpc.NewMasters(k.pool, masters, lf.logger)
	k.masters.Shun(func(id dfs.NodeID) bool { return k.cluster.Load().Revoked(uint64(id)) })
	k.peers = reach.NewWatcher(reach.Config{
		Pool: k.pool, Logger: lf.logger, Map: k.cluster.Load, Masters: k.masters.Addrs, Finder: k.masters,
		Self: func() *metapb.ReportPeersRequest { return &metapb.ReportPeersRequest{Host: host, Mount: k.id()} },
	})
	lf.wg.Go(func() { k.peers.Run(lf.ctx) })
	k.rest.beating = k.beating
	k.rest.end(lf.ctx)
	return k
}

// id returns the present session; 0 before the first.
func (k *link) id() uint64 {
	if s := k.current.Load(); s != nil {
		return uint64(s.id)
	}
	return 0
}

// rules returns what the cluster has begun to use.
func (k *link) rules() dfs.Rules { return dfs.Rules(k.ruleBits.Load()) }
