package allowance

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/wait"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// Meter has the shares of one client. They stay while no leader answers. The zero Meter limits nothing.
type Meter struct {
	// The client sets these before its first heartbeat.
	Gateway bool                                 // its traffic is charged by request, to ForKey, and not to Own
	Hurry   func()                               // sends the next heartbeat early; it must not block
	Waited  func(context.Context, time.Duration) // is told of each wait

	accounts atomic.Pointer[accounts] // nil: nothing is limited

	mu       sync.Mutex
	limits   map[uint64]*limit // by ID
	reported time.Time
	lifts    int       // see Unblock
	news     wait.News // a wait may end early
}

// accounts never changes: a new one takes its place.
type accounts struct {
	own  *Account            // the limits of the session itself; nil: it has none
	keys map[uint64]*Account // by the ID of a key's limit; each also has those of own
}

// Own returns the account for what the client reads, writes and asks of the leader. It is nil without a limit.
func (m *Meter) Own() *Account {
	if m == nil || m.Gateway {
		return nil
	}
	if all := m.accounts.Load(); all != nil {
		return all.own
	}
	return nil
}

// ForKey returns the account for a request to a gateway. key is the name of its access key, or empty. It is nil without a limit.
func (m *Meter) ForKey(key string) *Account {
	all := m.accounts.Load()
	if all == nil {
		return nil
	}
	if a := all.keys[ID(adminpb.RateLimit_KEY, key)]; a != nil {
		return a
	}
	return all.own
}

// Report returns what the next heartbeat tells the leader.
func (m *Meter) Report() *metapb.RateReport {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, out := time.Now(), &metapb.RateReport{Gateway: m.Gateway}
	if len(m.limits) > 0 {
		out.Nanos = int64(now.Sub(m.reported))
	}
	m.reported = now
	for id, l := range m.limits {
		l.advance(now)
		use, idle := &metapb.RateReport_Use{Limit: id, WaitedNanos: int64(l.waited)}, l.waited == 0
		for i := range l.buckets {
			b := &l.buckets[i]
			b.owed = b.debt() > 0
			use.Share, use.Used, use.Owes = append(use.Share, b.share), append(use.Used, b.used), append(use.Owes, b.owed)
			idle, b.used = idle && b.used == 0 && !b.owed, 0
		}
		if l.waited = 0; !idle {
			out.Uses = append(out.Uses, use)
		}
	}
	return out
}

// Apply takes over the shares in the reply to a heartbeat. A limit without one has been removed.
func (m *Meter) Apply(shares []*metapb.RateShare) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, before := time.Now(), m.limits
	for _, l := range before {
		l.advance(now)
		for i := range l.buckets {
			l.buckets[i].share = 0
		}
	}
	if m.limits = nil; len(shares) == 0 {
		m.accounts.Store(nil)
		return
	}
	m.limits = make(map[uint64]*limit, len(shares))
	var own []*limit
	for _, s := range shares {
		l := before[s.Limit]
		if l == nil {
			l = &limit{at: now}
		}
		for i := range min(len(s.Share), len(s.Whole), len(l.buckets)) {
			l.buckets[i].share, l.buckets[i].whole = s.Share[i], s.Whole[i]
		}
		if m.limits[s.Limit] = l; !s.Key {
			own = append(own, l)
		}
	}
	all := &accounts{keys: map[uint64]*Account{}}
	if len(own) > 0 {
		all.own = &Account{meter: m, limits: own}
	}
	for _, s := range shares {
		if key := m.limits[s.Limit]; s.Key {
			all.keys[s.Limit] = &Account{meter: m, limits: append([]*limit{key}, own...), key: key}
		}
	}
	m.accounts.Store(all)
}

// liftAfter is how long a step may take before Unblock assumes that a waiting call is in its way.
const liftAfter = 2 * time.Millisecond

// Unblock is for a step that other clients wait for, and that may need a lock which a waiting call holds. If the step does not
// end at once, no call waits until done. Their debts stay, and later calls pay them.
//
// It lets all calls go, because locks form chains: an unlink holds the lock of a folder while it waits for that of a file.
func (m *Meter) Unblock() (done func()) {
	if m.Own() == nil {
		return func() {}
	}
	change := func(by int) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.lifts += by
		m.news.Wake()
	}
	timer := time.AfterFunc(liftAfter, func() { change(1) })
	return func() {
		if !timer.Stop() {
			change(-1)
		}
	}
}
