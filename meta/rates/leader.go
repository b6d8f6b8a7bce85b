// Package rates is the leader's part of rate limits. It stores the limits of clients, volumes and access keys, and divides each
// among the sessions that it covers. The clients slow themselves (internal/protocol/allowance). See docs/internals/rates.md.
//
// A change holds Leader.changing over its proposal.
//
// Lock order:
//
//	Leader.changing > Leader.mu
package rates

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/auth"
	"dfs/internal/base/longmutex"
	"dfs/internal/protocol/allowance"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/proto/adminpb"
	"dfs/proto/authpb"
	"dfs/proto/metapb"
)

// settling is how long a new leader leaves the shares of the last one as they are. By then it has heard of all busy sessions.
const settling = 3 * time.Second

// Config is what a Leader needs of the other parts of its term.
type Config struct {
	// Sessions lists all sessions, with their certificates.
	Sessions func(context.Context) ([]*authpb.Session, error)
	// Volumes lists the volumes that a name, an id or a claim may mean, as limits without rates.
	Volumes func(ctx context.Context, name string) ([]*adminpb.RateLimit, error)
}

// Leader keeps the rate limits for one term.
type Leader struct {
	term *leader.Term
	cfg  Config

	changing longmutex.Mutex

	mu        sync.Mutex
	pools     map[uint64]*pool // by allowance.ID, which is also the key of the entry
	keys      map[uint64]*pool // those of access keys
	inherited map[uint64]bool  // those that the last leader has divided, and that have not changed since
	began     time.Time        // the first heartbeat
}

// Lead returns the Leader of a term. Load comes before its first call.
func Lead(t *leader.Term, cfg Config) *Leader {
	return &Leader{term: t, cfg: cfg, pools: map[uint64]*pool{}, keys: map[uint64]*pool{}, inherited: map[uint64]bool{}}
}

// Load reads the limits.
func (l *Leader) Load() error {
	var limits []*adminpb.RateLimit
	err := l.term.Group().ReadLong(l.term.Context(), func(v meta.View) (err error) {
		limits, err = entriesOf[adminpb.RateLimit](v, meta.RateTable)
		return err
	})
	for _, limit := range limits {
		l.install(limit, true)
	}
	return err
}

// entriesOf reads a table whose entries are messages.
func entriesOf[M any, P interface {
	*M
	proto.Message
}](v meta.View, table uint32) (list []P, err error) {
	err = v.EachEntry(table, 0, func(e meta.Entry) (bool, error) {
		list = append(list, new(M))
		return true, proto.Unmarshal(e.Value, list[len(list)-1])
	})
	return list, err
}

func idOf(limit *adminpb.RateLimit) uint64 {
	return allowance.ID(limit.Kind, cmp.Or(limit.Volume, string(limit.Name)))
}

// isEmpty reports whether a limit limits nothing.
func isEmpty(limit *adminpb.RateLimit) bool { return wholeOf(limit) == amounts{} }

// install makes a stored limit count from the next heartbeats on.
func (l *Leader) install(limit *adminpb.RateLimit, inherited bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	id := idOf(limit)
	if delete(l.inherited, id); isEmpty(limit) {
		delete(l.pools, id)
		delete(l.keys, id)
		return
	}
	p := l.pools[id]
	if p == nil {
		p = newPool(limit)
	}
	p.limit, p.planned, l.pools[id] = limit, time.Time{}, p
	if limit.Kind == adminpb.RateLimit_KEY {
		l.keys[id] = p
	}
	if inherited {
		l.inherited[id] = true
	}
}

// Caller is the sender of a heartbeat.
type Caller struct {
	Session  meta.Session
	Identity auth.Identity
	Volume   string // that the session is admitted to; empty: none
}

// Shares answers the report of a heartbeat, which is nil if the client is too old to obey limits.
func (l *Leader) Shares(c Caller, report *metapb.RateReport) (shares []*metapb.RateShare, err error) {
	if l.count() == 0 || strings.HasPrefix(c.Session.Mountpoint, meta.JobsMountpoint) { // the cluster's own work has its own limits
		return nil, nil
	}
	var name string
	if err := l.term.Group().Node().LocalRead(func(v meta.View) (err error) {
		name, err = clientName(v, c.Identity.ID, c.Session.Host)
		return err
	}); err != nil {
		return nil, l.term.Group().Failure(err)
	}
	uses := map[uint64]*metapb.RateReport_Use{}
	for _, use := range report.GetUses() {
		uses[use.Limit] = use
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if l.began.IsZero() {
		l.began = now
	}
	for id, p := range l.poolsLocked(c, name, report.GetGateway()) {
		if report == nil {
			p.older[c.Session.ID] = olderClient{now, c.Session.Host + ":" + c.Session.Mountpoint}
			continue
		}
		var held []float64
		if l.inherited[id] && now.Sub(l.began) < settling {
			held = uses[id].GetShare()
		}
		m := p.note(c.Session.ID, uses[id], time.Duration(report.Nanos), now)
		p.plan(now)
		share, whole := p.grant(m, held), wholeOf(p.limit)
		shares = append(shares, &metapb.RateShare{Limit: id, Key: p.limit.Kind == adminpb.RateLimit_KEY, Share: share[:], Whole: whole[:]})
	}
	return shares, nil
}

// poolsLocked returns the limits that cover a session. A gateway gets those of all keys, so that it knows each before its first request.
//
// +checklocks:l.mu
func (l *Leader) poolsLocked(c Caller, client string, gateway bool) map[uint64]*pool {
	found := map[uint64]*pool{}
	if gateway || strings.Contains(c.Session.Mountpoint, "://") { // an older gateway has only its URL to show what it is
		maps.Copy(found, l.keys)
	}
	for _, id := range [...]uint64{allowance.ID(adminpb.RateLimit_CLIENT, client), allowance.ID(adminpb.RateLimit_VOLUME, c.Volume)} {
		if p := l.pools[id]; p != nil {
			found[id] = p
		}
	}
	return found
}

func (l *Leader) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.pools)
}

// Forget gives the shares of a session that has ended to the others.
func (l *Leader) Forget(id dfs.SessionID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range l.pools {
		if delete(p.older, id); p.members[id] != nil {
			delete(p.members, id)
			p.planned = time.Time{}
		}
	}
}

// List describes the limits, or with most above 0 only so many. Those that hold calls back come first.
func (l *Leader) List(most int) *adminpb.ListRatesReply {
	out := &adminpb.ListRatesReply{}
	l.mu.Lock()
	now := time.Now()
	for _, p := range l.pools {
		out.Rows = append(out.Rows, p.row(now))
	}
	l.mu.Unlock()
	percent := func(r *adminpb.ListRatesReply_Row) int { return int(100 * r.Now.Waited) }
	slices.SortFunc(out.Rows, func(a, b *adminpb.ListRatesReply_Row) int {
		return cmp.Or(cmp.Compare(percent(b), percent(a)), cmp.Compare(a.Limit.Kind, b.Limit.Kind), slices.Compare(a.Limit.Name, b.Limit.Name))
	})
	if most > 0 && len(out.Rows) > most {
		out.Rows, out.More = out.Rows[:most], uint32(len(out.Rows)-most)
	}
	return out
}
