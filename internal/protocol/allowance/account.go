package allowance

import (
	"context"
	"math"
	"time"

	"dfs"
)

// Account is the limits that count for some work, such as those of a volume and of its node. A nil Account limits nothing.
type Account struct {
	meter  *Meter
	limits []*limit
	key    *limit // the one of an access key; nil: there is none
}

// Program is the sender of a kernel's request. It waits by other rules than its context: no timeout and no harmless signal
// ends the wait. A context has its Program under ProgramKey.
type Program interface {
	// BeginWait is called before the request waits. The result ends when the mount does.
	BeginWait() context.Context
	// Urge says whether the request may wait on.
	Urge() Urge
}

// Urge is what a waiting request has to do.
type Urge int

// The urges.
const (
	Waits  Urge = iota
	Passes      // it goes on without waiting
	Stops       // a signal asks its program to end
)

// smallBytes is the size up to which a request that Stops still passes, so that a program which ends in good order can write
// its last lines. A larger one fails with EINTR. Else Ctrl-C would let all of a long call through, and others would pay for it.
const smallBytes = 128 << 10

// GiveWay is asked again and again while a call waits. It says whether the call has to go on now, and when to ask at the latest.
type GiveWay func() (now bool, change <-chan struct{})

// ProgramKey is the key under which a context has its Program.
type ProgramKey struct{}

// Times of waiting.
const (
	waitMin    = time.Millisecond       // a shorter debt is not worth a timer, and the next call pays it
	lookEvery  = 100 * time.Millisecond // a waiting call looks for a new share and for signals
	lookFrom   = 10 * time.Millisecond  // a shorter wait is not worth a look for signals
	hurryAfter = 250 * time.Millisecond // since the last heartbeat
	debtMax    = 10 * time.Second       // see Charge
)

// each calls fn with the bucket of each limit.
func (a *Account) each(r Resource, fn func(*bucket)) {
	if a == nil {
		return
	}
	a.meter.mu.Lock()
	defer a.meter.mu.Unlock()
	now := time.Now()
	for _, l := range a.limits {
		l.advance(now)
		fn(&l.buckets[r])
	}
}

// Charge counts work that must not wait. Later calls wait for it, though only for debtMax of the whole limit: a program that has
// stored into a mapping for an hour does not stop the next write for a day.
func (a *Account) Charge(r Resource, n int) {
	a.each(r, func(b *bucket) {
		if b.used += float64(n); b.debt() < b.whole*debtMax.Seconds() {
			b.taken += float64(n)
		}
	})
}

// Take waits for its turn, and counts n. It fails when ctx ends, and with EINTR when its Program stops. giveWay may be nil.
func (a *Account) Take(ctx context.Context, r Resource, n int, giveWay GiveWay) error {
	if a == nil {
		return nil
	}
	err := a.await(ctx, r, n, giveWay)
	if err == nil && n > 0 {
		a.each(r, func(b *bucket) { b.used += float64(n) })
	}
	return err
}

// BeginRead waits for the turn of a read of up to n bytes. Only Fetched knows what it costs, because caches may have the bytes.
// Until EndRead, which must follow unless it fails, other reads wait as if it cost all n.
func (a *Account) BeginRead(ctx context.Context, n int) error {
	if a == nil {
		return nil
	}
	if err := a.await(ctx, Operations, 0, nil); err != nil { // the read may ask the leader for a lease and for extents
		return err
	}
	return a.await(ctx, Read, n, nil)
}

// EndRead ends what BeginRead has begun.
func (a *Account) EndRead(n int) {
	a.each(Read, func(b *bucket) {
		if b.earned += float64(n); b.share > 0 {
			a.meter.news.Wake()
		}
	})
}

// Fetched counts bytes that have come from chunk servers. They take the place of what BeginRead has set aside, which is ahead of
// the reads that wait.
func (a *Account) Fetched(n int) {
	a.each(Read, func(b *bucket) { b.earned, b.used = b.earned-float64(n), b.used+float64(n) })
}

// Saved returns how much may be used without a debt. It is negative if there is one already.
func (a *Account) Saved(r Resource) float64 {
	return a.least(r, func(b *bucket) float64 { return -b.debt() })
}

// Share returns how much may be used each second.
func (a *Account) Share(r Resource) float64 {
	return a.least(r, func(b *bucket) float64 { return b.share })
}

// least returns the least of some figure among the limits. It is infinite without any.
func (a *Account) least(r Resource, figure func(*bucket) float64) float64 {
	least := math.Inf(1)
	a.each(r, func(b *bucket) {
		if b.share > 0 {
			least = min(least, figure(b))
		}
	})
	return least
}

// CountRequests changes the number of requests that a gateway has under way for the account, and returns it. Those of a limited
// key are counted apart.
func (a *Account) CountRequests(by int) (n int, ofKey bool) {
	a.meter.mu.Lock()
	defer a.meter.mu.Unlock()
	a.limits[0].requests += by
	return a.limits[0].requests, a.key != nil
}

// await queues for n tokens of each limit, and waits until all that was ahead is paid for. A call that has to go on before
// that leaves its debt to the next ones, within the same bound as Charge.
func (a *Account) await(ctx context.Context, r Resource, n int, giveWay GiveWay) error {
	places := make([]float64, 0, 4)
	late := false
	a.each(r, func(b *bucket) {
		places, late = append(places, b.taken), late || b.until(b.taken) > waitMin
		b.taken += float64(n)
	})
	if !late {
		return nil
	}
	began := time.Now()
	urge, err := a.sleep(ctx, r, places, giveWay)
	if urge == Stops && n > smallBytes {
		err = dfs.EINTR
	}
	a.each(r, func(b *bucket) {
		if err != nil || r == Write && places[0]-b.earned > b.whole*debtMax.Seconds() {
			b.earned += float64(n)
		}
		places = places[1:]
	})
	a.meter.Waited(ctx, time.Since(began))
	return err
}

// sleep waits until the turn of a place has come in each limit, or until the call has another urge.
func (a *Account) sleep(ctx context.Context, r Resource, places []float64, giveWay GiveWay) (Urge, error) {
	program, _ := ctx.Value(ProgramKey{}).(Program)
	if program != nil {
		ctx = program.BeginWait()
	}
	var holder *limit
	defer func() { a.meter.moveWaiter(holder, nil) }()
	timer := time.NewTimer(lookEvery)
	defer timer.Stop()
	for {
		left, slowest, news := a.look(r, places)
		if left <= waitMin {
			return Passes, nil
		}
		if program != nil && left >= lookFrom {
			if urge := program.Urge(); urge != Waits {
				return urge, nil
			}
		}
		var change <-chan struct{}
		if giveWay != nil {
			var now bool
			if now, change = giveWay(); now {
				return Passes, nil
			}
		}
		a.meter.moveWaiter(holder, slowest)
		holder = slowest
		timer.Reset(min(left, lookEvery))
		select {
		case <-timer.C:
		case <-news:
		case <-change:
		case <-ctx.Done():
			return Waits, context.Cause(ctx)
		}
	}
}

// look returns how long a call still has to wait, and for which limit. If the leader does not know yet that this client needs
// more than its share, a heartbeat tells it now.
func (a *Account) look(r Resource, places []float64) (left time.Duration, slowest *limit, news <-chan struct{}) {
	m := a.meter
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lifts > 0 {
		return 0, nil, nil
	}
	now := time.Now()
	for i, l := range a.limits {
		l.advance(now)
		b := &l.buckets[r]
		d := b.until(places[i])
		if d > left {
			left, slowest = d, l
		}
		if d > waitMin && !b.owed && b.share < b.whole && now.Sub(m.reported) >= hurryAfter {
			b.owed = true
			m.Hurry()
		}
	}
	return left, slowest, m.news.Next()
}

// moveWaiter counts a call's further wait for another limit. Each may be nil.
func (m *Meter) moveWaiter(from, to *limit) {
	if from == to {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if from != nil {
		from.advance(now)
		from.waiters--
	}
	if to != nil {
		to.advance(now)
		to.waiters++
	}
}
