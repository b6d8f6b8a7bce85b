package session

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/internal/clockskew"
	"dfs/client/internal/lifecycle"
	"dfs/internal/daemon/probe"
	"dfs/internal/protocol/throttle"
	"dfs/internal/protocol/timeline"
	"dfs/internal/receipt"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Link is a client's way to the leader: the present session, and what the leader has said about the cluster.
type Link struct {
	life    *lifecycle.Life
	on      Events
	Pool    *rpc.Pool
	Masters *rpc.Masters
	Peers   *probe.Watcher

	Current      atomic.Pointer[Session]
	Cluster      atomic.Pointer[dfs.ClusterMap] // nil before the first
	Revoked      atomic.Pointer[error]          // see revocation
	ReadOnly     bool                           // set before the first request
	TakingOver   atomic.Bool                    // the whole mount waits for the requests
	Rest         Resting
	ReadThrottle throttle.Throttle
	room         roomAsks
	Beating      wait.Kick // the next heartbeat is due
	MapSecures   wait.Kick // a new map may ask for other certificates

	Root      atomic.Uint64 // the folder that the certificate is limited to; 0: none
	RuleBits  atomic.Uint32 // dfs.Rules
	exhausted atomic.Bool   // see RefuseWrite
	Tight     atomic.Bool   // the cluster may lack room for buffered writes
	Full      atomic.Bool   // the masters have no room for new names: the client asks for each
	HoldUntil atomic.Int64  // the time until which a snapshot may be under way: see metapb.Recall.hold
	BeatAt    atomic.Int64  // the time before the last heartbeat that was answered
	Asked     atomic.Uint64 // counts requests that change nothing
	Polls     atomic.Int32  // calls that wait for the change feed
	skew      clockskew.Skew
	progress  timeline.Watch

	renewMu sync.Mutex
	renewal *renewal // under way; nil: there is none
	leaving bool     // the session is being closed: the client opens no other one
}

// Events is what a link tells its client. It holds no lock meanwhile.
type Events struct {
	Expired func() error // opens the next session
	NewMap  func(*dfs.ClusterMap)
	Orphans func(inos []uint64) // have lost their last name through this session
	// Receipt returns the receipt that gets the outcome of a change; nil: none.
	Receipt func(context.Context, *metapb.Mutation) *receipt.Receipt
}

// NewLink returns a link without a session.
func NewLink(lf *lifecycle.Life, masters []string, dialer rpc.Dialer, host string, on Events) *Link {
	k := &Link{life: lf, on: on, Pool: rpc.NewPool(0, dialer), Beating: wait.NewKick(), MapSecures: wait.NewKick()}
	k.Masters = rpc.NewMasters(k.Pool, masters, lf.Logger)
	k.Masters.Shun(func(id dfs.NodeID) bool { return k.Cluster.Load().Revoked(uint64(id)) })
	k.Peers = probe.NewWatcher(probe.Config{
		Pool: k.Pool, Logger: lf.Logger, Map: k.Cluster.Load, Masters: k.Masters.Addrs, Finder: k.Masters,
		Self: func() *metapb.ReportPeersRequest { return &metapb.ReportPeersRequest{Host: host, Mount: k.ID()} },
	})
	lf.Tasks.Go(func() { k.Peers.Run(lf.Ctx) })
	k.Rest.beating = k.Beating
	k.Rest.End(lf.Ctx)
	return k
}

// ID returns the present session; 0 before the first.
func (k *Link) ID() uint64 {
	if s := k.Current.Load(); s != nil {
		return uint64(s.ID)
	}
	return 0
}

// Rules returns what the cluster has begun to use.
func (k *Link) Rules() dfs.Rules { return dfs.Rules(k.RuleBits.Load()) }

// BeatNow sends the next heartbeat early.
func (k *Link) BeatNow() { k.Beating.Wake() }

// SetSkew notes how far the leader's clock is ahead.
func (k *Link) SetSkew(sent time.Time, boot int64, clock *metapb.Time) {
	if clock != nil {
		k.skew.Note(clockskew.Moment{Wall: sent, Boot: boot}, time.Duration(k.life.Clock()-boot), time.Unix(clock.Sec, int64(clock.Nsec)))
	}
}

// LeaderTime returns the leader's wall clock, as far as heartbeats report it.
func (k *Link) LeaderTime() time.Time {
	return k.skew.Leader(clockskew.Moment{Wall: k.life.Now(), Boot: k.life.Clock()})
}

// Holds reports whether a snapshot is under way. It would lack bytes that only the chunk servers know of.
func (k *Link) Holds() bool { return k.life.Clock() < k.HoldUntil.Load() }
