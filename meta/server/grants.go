package server

import (
	"context"
	"slices"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// This file has the room in quotas that the leader has promised. Like leases, grants live in its memory for one term.
// A grant counts until its session has answered a RETURN_GRANTS. By then the state counts all that has used it.

// Times of settling.
const (
	settleMax   = 10 * time.Second      // for sessions with grants
	settleBrief = time.Second           // for the rest, which may have removed files
	settlePause = 20 * time.Millisecond // so that a program at its limit does not keep all mounts busy
)

// grantTable is all grants. leaseTable.mu guards it.
type grantTable struct {
	number   uint64                   // of the last RETURN_GRANTS, with the term as in a serial
	promised map[meta.QuotaID]dfs.Use // by grants, and to commands on their way
	short    map[meta.QuotaID]bool    // quotas whose grants the next settling recalls
	changes  uint64                   // counts what makes grants unknown: the term, and each new limit
	known    uint64                   // the value of changes that a settling has covered
	next     chan struct{}            // closed when the next settling has ended
}

// grant is what a session has got for one account.
type grant struct {
	quotas          []meta.QuotaID
	recalled, fresh dfs.Use
}

func newGrantTable(term uint64) grantTable {
	return grantTable{number: term << serialBits, promised: map[meta.QuotaID]dfs.Use{}, short: map[meta.QuotaID]bool{}, changes: 1, next: make(chan struct{})}
}

func (g *grantTable) promise(id meta.QuotaID, use dfs.Use) {
	if g.promised[id] = g.promised[id].Plus(use); g.promised[id] == (dfs.Use{}) {
		delete(g.promised, id)
	}
}

// release ends the recalled part of a session's grant, or all of it.
func (g *grantTable) release(s *session, account dfs.Account, all bool) {
	h := s.grants[account]
	if all {
		h.recalled, h.fresh = h.recalled.Plus(h.fresh), dfs.Use{}
	}
	for _, id := range h.quotas {
		g.promise(id, dfs.Use{}.Minus(h.recalled))
	}
	if h.recalled = (dfs.Use{}); h.fresh == (dfs.Use{}) {
		delete(s.grants, account)
	}
}

// addGrant notes a grant. It fails if the session has no leases.
func (t *leaseTable) addGrant(id dfs.SessionID, account dfs.Account, quotas []meta.QuotaID, use dfs.Use) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.attachedLocked(id)
	if s == nil {
		return rpc.Unavailable("the session has not attached to this leader")
	}
	if len(quotas) == 0 || use == (dfs.Use{}) {
		return nil
	}
	h := s.grants[account]
	if h == nil {
		if h = (&grant{}); s.grants == nil {
			s.grants = map[dfs.Account]*grant{}
		}
		s.grants[account] = h
	}
	for _, q := range quotas {
		if !slices.Contains(h.quotas, q) {
			h.quotas = append(h.quotas, q)
			t.grants.promise(q, h.recalled.Plus(h.fresh))
		}
	}
	for _, q := range h.quotas {
		t.grants.promise(q, use)
	}
	h.fresh = h.fresh.Plus(use)
	return nil
}

// reserve promises room to commands, until done.
func (t *leaseTable) reserve(growth map[meta.QuotaID]dfs.Use) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, use := range growth {
		t.grants.promise(id, use)
	}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		for id, use := range growth {
			t.grants.promise(id, dfs.Use{}.Minus(use))
		}
	}
}

// promises returns what is promised of some quotas. known is false until all mounts have returned the grants of the last
// leader, and those from before the last new limit.
func (t *leaseTable) promises(ids []meta.QuotaID) (promised map[meta.QuotaID]dfs.Use, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	promised = map[meta.QuotaID]dfs.Use{}
	for _, id := range ids {
		promised[id] = t.grants.promised[id]
	}
	return promised, t.grants.known == t.grants.changes
}

// grantNumber returns the number of the last RETURN_GRANTS.
func (t *leaseTable) grantNumber() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.grants.number
}

// settle waits until the mounts have returned their grants of some quotas, and their removed files are free. With all, they
// return every grant.
func (l *leadership) settle(ctx context.Context, short []meta.QuotaID, all bool) error {
	t := l.leases
	t.mu.Lock()
	for _, id := range short {
		t.grants.short[id] = true
	}
	if all {
		t.grants.changes++
	}
	done := t.grants.next
	t.mu.Unlock()
	l.quotas.settle.Wake()
	select {
	case <-done:
		return nil
	case <-l.ctx.Done():
		return l.s.notReady()
	case <-ctx.Done():
		return rpc.Unavailable("waiting for mounts to return their part of a quota: %v", ctx.Err())
	}
}

// settleGrants does what settle waits for.
func (l *leadership) settleGrants() {
	for {
		select {
		case <-l.quotas.settle:
		case <-l.ctx.Done():
			return
		}
		done := l.leases.recallGrants()
		l.reapNow(false)
		close(done)
		wait.For(l.ctx, settlePause)
	}
}

// recallGrants sends all sessions a RETURN_GRANTS, and waits for the answers. The caller closes done.
func (t *leaseTable) recallGrants() (done chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := &t.grants
	g.number++
	done, g.next = g.next, make(chan struct{})
	changes, asked := g.changes, map[*session]bool{} // true: it may have grants
	for _, s := range t.sessions {
		if s.state == sessionAttached && s.understands(metapb.Feature_FEATURE_QUOTAS) {
			asked[s] = t.askGrantsLocked(s, g.known != changes)
		}
	}
	clear(g.short)
	for began := time.Now(); len(asked) > 0 && t.l.ctx.Err() == nil && time.Since(began) < settleMax; {
		for s, needed := range asked {
			switch silent := !time.Now().Before(s.until); {
			case s.state != sessionAttached || s.all.settle == nil, !needed && (silent || time.Since(began) > settleBrief):
				delete(asked, s)
			case silent && s.ends == 0:
				ended := t.endingLocked(s)
				t.l.wg.Go(func() { t.l.endSession(s.id, ended, "it did not return a grant in time, and another session needs it") })
			}
		}
		if len(asked) > 0 {
			brief, cancel := context.WithTimeout(t.l.ctx, t.l.s.leaseSlack())
			_ = t.returned.Wait(brief, &t.mu)
			cancel()
		}
	}
	g.known = changes // a mount that cannot write must not stop all the rest
	return done
}

// askGrantsLocked asks a session for its grants of the short quotas, or for all. It reports whether it may have some.
//
// +checklocks:t.mu
func (t *leaseTable) askGrantsLocked(s *session, all bool) (has bool) {
	all = all || s.all.settle.GetAllAccounts()
	r := &metapb.Recall{Kind: metapb.Recall_RETURN_GRANTS, Number: t.grants.number, Rules: uint32(t.l.rules()), AllAccounts: all}
	for account, h := range s.grants {
		if all || h.recalled != (dfs.Use{}) || slices.ContainsFunc(h.quotas, func(id meta.QuotaID) bool { return t.grants.short[id] }) {
			h.recalled, h.fresh = h.recalled.Plus(h.fresh), dfs.Use{}
			r.Accounts = append(r.Accounts, rpc.AccountToProto(account))
		}
	}
	s.all.settle, s.all.settleSent = r, false
	s.wake.Wake()
	return all || len(r.Accounts) > 0
}

// noteSettled takes the answer to a RETURN_GRANTS.
func (t *leaseTable) noteSettled(id dfs.SessionID, number uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.attachedLocked(id)
	if s == nil || s.all.settle.GetNumber() != number {
		return
	}
	for account := range s.grants {
		t.grants.release(s, account, false)
	}
	s.all.settle = nil
	t.returned.Wake()
}

// withoutQuotas lists the sessions whose clients would exceed quotas.
func (t *leaseTable) withoutQuotas() (ids []dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, s := range t.sessions {
		if s.state != sessionGone && s.state != sessionAbandoned && !s.understands(metapb.Feature_FEATURE_QUOTAS) {
			ids = append(ids, id)
		}
	}
	return ids
}
