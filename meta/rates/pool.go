package rates

import (
	"math"
	"slices"
	"time"

	"dfs"
	"dfs/internal/protocol/allowance"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// Times of a pool.
const (
	quietAfter = 3 * time.Second        // a session that has sent no heartbeat for so long uses nothing
	goneAfter  = 30 * time.Second       // and then it has no share. One that rests sends a heartbeat every 10 s
	planEach   = 20 * time.Microsecond  // a plan lasts so long for each member, so that planning costs the same in a pool of any size
	smoothing  = 2 * time.Second        // of the figures that admins see
	reportMin  = 100 * time.Millisecond // a shorter report says little about a rate
)

// nearlyAll is the part of its share from which a session counts as wanting more.
const nearlyAll = 0.9

// amounts has a number for each resource.
type amounts [allowance.Resources]float64

// pool divides one limit among the sessions that it covers. Each may have an equal part. What some leave unused goes to the others
// in equal parts, which is known as max-min fairness.
type pool struct {
	limit   *adminpb.RateLimit // never changes: a new one takes its place
	members map[dfs.SessionID]*member
	older   map[dfs.SessionID]olderClient

	planned time.Time
	level   amounts // what a member gets that wants all it can have
	claimed amounts // by all members
	used    amounts // in this term
	waited  time.Duration
}

// member is a session that obeys the limit.
type member struct {
	heard time.Time
	wants amounts // each second; infinite if it uses all of its share
	claim amounts // the part of its share that it is likely to use until its next heartbeat

	using   amounts // smoothed
	waiting float64 // likewise, in seconds each second
}

// olderClient is a session that ignores the limit.
type olderClient struct {
	heard time.Time
	name  string
}

func newPool(limit *adminpb.RateLimit) *pool {
	return &pool{limit: limit, members: map[dfs.SessionID]*member{}, older: map[dfs.SessionID]olderClient{}}
}

func wholeOf(l *adminpb.RateLimit) amounts {
	return amounts{allowance.Read: float64(l.Read), allowance.Write: float64(l.Write), allowance.Operations: float64(l.Operations)}
}

// figure returns an element of a list in a report; 0 if it is missing or makes no sense.
func figure(list []float64, i int) float64 {
	if i < len(list) && list[i] > 0 && list[i] <= math.MaxUint64 {
		return list[i]
	}
	return 0
}

// note takes over what a session has used in a span of time. use is nil if that is nothing.
func (p *pool) note(id dfs.SessionID, use *metapb.RateReport_Use, span time.Duration, now time.Time) *member {
	m := p.members[id]
	if m == nil {
		m = &member{}
		p.members[id], p.planned = m, time.Time{}
	}
	m.heard, span = now, max(span, reportMin)
	smooth := func(before, amount float64) float64 {
		kept := math.Exp(-span.Seconds() / smoothing.Seconds())
		return before*kept + amount/span.Seconds()*(1-kept)
	}
	for i := range m.wants {
		used, share := figure(use.GetUsed(), i), figure(use.GetShare(), i)
		p.used[i], m.using[i], m.wants[i] = p.used[i]+used, smooth(m.using[i], used), used/span.Seconds()
		if i < len(use.GetOwes()) && use.Owes[i] || share > 0 && m.wants[i] >= nearlyAll*share {
			m.wants[i] = math.Inf(1)
		}
	}
	waited := time.Duration(max(use.GetWaitedNanos(), 0))
	p.waited, m.waiting = p.waited+waited, smooth(m.waiting, waited.Seconds())
	return m
}

// plan forgets silent members, and finds the level up to which the limit can give each member what it wants.
func (p *pool) plan(now time.Time) {
	if now.Sub(p.planned) < time.Duration(len(p.members)-1)*planEach {
		return
	}
	p.planned = now
	for id, m := range p.members {
		if silent := now.Sub(m.heard); silent > goneAfter {
			delete(p.members, id)
		} else if silent > quietAfter {
			*m = member{heard: m.heard}
		}
	}
	wants := make([]float64, 0, len(p.members))
	for i, whole := range wholeOf(p.limit) {
		wants, p.claimed[i] = wants[:0], 0
		for _, m := range p.members {
			wants, p.claimed[i] = append(wants, m.wants[i]), p.claimed[i]+m.claim[i]
		}
		p.level[i] = levelOf(whole, wants)
	}
}

// levelOf returns the most that one of several can get of a whole. Of 100, those who want 10, 60 and 90 get 10, 45 and 45.
func levelOf(whole float64, wants []float64) float64 {
	slices.Sort(wants)
	left := whole
	for i, want := range wants {
		if equal := left / float64(len(wants)-i); want >= equal {
			return equal
		}
		left -= want
	}
	return whole
}

// grant returns the next share of a member. It gets more than its equal part only of what the others do not claim. They learn of
// their own shares one by one, so without that rule 100 mounts that start together would each get the whole limit for a moment.
//
// held is the share that the member has from the last leader, while this one has not heard of all others yet; else nil.
func (p *pool) grant(m *member, held []float64) (share amounts) {
	n := float64(len(p.members))
	for i, whole := range wholeOf(p.limit) {
		free := whole - (p.claimed[i] - m.claim[i])
		// A member that has enough gets room to grow.
		wanted := min(p.level[i], 2*m.wants[i]+max(whole-p.claimed[i], 0)/n)
		share[i] = max(min(wanted, free, whole), whole/n)
		if before := figure(held, i); before > 0 {
			share[i] = min(before, whole)
		}
		claim := min(m.wants[i], share[i])
		p.claimed[i], m.claim[i] = p.claimed[i]-m.claim[i]+claim, claim
	}
	return share
}

// olderShown is how many older clients a row names.
const olderShown = 5

// row describes the pool for admins.
func (p *pool) row(now time.Time) *adminpb.ListRatesReply_Row {
	p.plan(now)
	show := func(a amounts, waited float64) *adminpb.ListRatesReply_Use {
		return &adminpb.ListRatesReply_Use{Read: a[allowance.Read], Write: a[allowance.Write], Operations: a[allowance.Operations], Waited: waited}
	}
	var using amounts
	var waiting float64
	for _, m := range p.members {
		for i := range using {
			using[i] += m.using[i]
		}
		waiting += m.waiting
	}
	var older []string
	for _, c := range p.older {
		if now.Sub(c.heard) <= goneAfter {
			older = append(older, c.name)
		}
	}
	slices.Sort(older)
	return &adminpb.ListRatesReply_Row{
		Limit: p.limit, Now: show(using, waiting), Total: show(p.used, p.waited.Seconds()),
		Sessions: uint32(len(p.members)), Older: older[:min(len(older), olderShown)], OlderCount: uint32(len(older)),
	}
}
