package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// This file keeps programs within quotas. The client spends a grant before write(2) or a create in memory returns, so the
// leader never has to refuse what a program has done. See docs/internals/quotas.md.

// grants is the room in quotas that the leader has promised. leases.mu guards all but its first fields.
type grants struct {
	life   *life
	link   *link
	leases *leases

	of     map[dfs.Account]*grant
	number uint64 // of the last RETURN_GRANTS
	writes int    // that are spending a grant which is dropped

	overdrafts map[dfs.Account]*overdraft
}

// newGrants returns the grants of a client that has none.
func newGrants(lf *life, k *link, l *leases) *grants { return &grants{life: lf, link: k, leases: l} }

// has reports whether the grant of an account has so many bytes.
func (g *grants) has(account dfs.Account, bytes int64) bool {
	return g.of[account] != nil && g.of[account].left.Bytes >= bytes
}

// isFree reports whether an account's user and group are known to have no quota.
func (g *grants) isFree(account dfs.Account) bool { return g.of[account] != nil && g.of[account].free }

// spendBytes takes bytes from the grant of an account; nil if it has too few. endSpending must follow.
func (g *grants) spendBytes(account dfs.Account, bytes int64) *grant {
	if !g.has(account, bytes) {
		return nil
	}
	h := g.of[account]
	h.left.Bytes -= bytes
	h.writes++
	return h
}

// giveBack drops the grants that the leader recalls, and waits until the writes under them have made their bytes dirty.
func (g *grants) giveBack(r *metapb.Recall) {
	g.leases.mu.Lock()
	defer g.leases.mu.Unlock()
	g.number = max(g.number, r.Number)
	for _, a := range r.Accounts {
		g.drop(rpc.AccountFromProto(a))
	}
	if r.AllAccounts {
		g.dropAll()
	}
	for g.writes > 0 && g.leases.waitLocked(g.life.ctx) == nil {
	}
}

// grant is what is left for one account.
type grant struct {
	left    dfs.Use
	writes  int // that are spending it
	dropped bool
	free    bool // neither its user nor its group has a quota
}

// grantsMax bounds the accounts with grants.
const grantsMax = 16 << 10

func (g *grants) drop(account dfs.Account) {
	if h := g.of[account]; h != nil {
		h.dropped = true
		g.writes += h.writes
		delete(g.of, account)
	}
}

func (g *grants) dropAll() {
	for account := range g.of {
		g.drop(account)
	}
}

// spendFile takes one inode from the grant of an account, if there are quotas.
//
// +checklocks:g.leases.mu
func (g *grants) spendFile(account dfs.Account) bool {
	if g.link.rules()&dfs.RuleQuotas == 0 {
		return true
	}
	h := g.of[account]
	if h == nil || h.left.Files < 1 {
		return false
	}
	h.left.Files--
	return true
}

// newAccount returns the account after a change. moves says that it is another one, and that some owner has a quota.
func newAccount(fs *FS, set *SetAttr, attr *dfs.Attr) (account dfs.Account, moves bool) {
	if account = attr.Account(); set.UID != nil {
		account.UID = *set.UID
	}
	if set.GID != nil {
		account.GID = *set.GID
	}
	return account, fs.Rules()&dfs.RuleOwnerQuotas != 0 && account != attr.Account()
}

// movesUse reports whether a change gives an inode to an owner that may have a quota. The leader makes such a change.
//
// +checklocks:fs.leases.mu
func (fs *FS) movesUse(set *SetAttr, attr *dfs.Attr) bool {
	account, moves := newAccount(fs, set, attr)
	return moves && !fs.grants.isFree(account)
}

// learnOwner asks whether the new owner of an inode has a quota, if the client could otherwise make the change in memory.
func learnOwner(ctx context.Context, fs *FS, ino dfs.Ino, set *SetAttr) {
	if set.UID == nil && set.GID == nil || fs.Rules()&dfs.RuleOwnerQuotas == 0 {
		return
	}
	l := fs.leases
	l.mu.Lock()
	var account dfs.Account
	unknown := false
	if n := l.entry(ino); n != nil && n.changeable() {
		account, unknown = newAccount(fs, set, &n.attr)
		unknown = unknown && !fs.grants.has(account, 0)
	}
	l.mu.Unlock()
	if unknown {
		_, _ = fs.grants.askGrant(ctx, account, dfs.Use{}) // without an answer the leader makes the change
	}
}

// lack says that a write needs a larger grant. The client must not wait for that under a pin, because other mounts may need
// the lease to return their grants.
type lack struct {
	account dfs.Account
	off     int64
	holes   []span // of the write: the bytes that the file gets
	unknown int64  // from here on holes may have too much, because the extents are not cached; negative: they are exact
}

func (*lack) Error() string { return "the write needs a grant" }

func lengthOf(spans []span) (n int64) {
	for _, s := range spans {
		n += s.to - s.from
	}
	return n
}

// spend takes what a write adds to the file from a grant, if there are quotas. It fails with a *lack. endSpending must follow.
func (in *inode) spend(n int, off int64, atEnd bool) (*grant, error) {
	l := in.fs.leases
	if in.fs.Rules()&dfs.RuleQuotas == 0 {
		return nil, nil
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if atEnd {
		off = in.size()
	}
	if off < 0 || off > dfs.FileMax-int64(n) {
		return nil, nil // the write fails
	}
	holes, unknown := in.holesLocked(span{off, off + int64(n)})
	need, account := lengthOf(holes), in.attr.Account()
	if need == 0 {
		in.overwritten = requested{}
		return nil, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	h := in.fs.grants.spendBytes(account, need)
	if h == nil {
		return nil, &lack{account, off, holes, unknown}
	}
	in.overwritten = requested{}
	return h, nil
}

// endSpending says that the bytes are dirty. The grant may be nil.
func (g *grants) endSpending(h *grant) {
	l := g.leases
	if h == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if h.writes--; h.dropped {
		g.writes--
		l.news.Wake()
	}
}

// holesLocked returns the parts of a span where the file has no bytes. unknown is as in lack.
//
// +checklocks:in.mu
func (in *inode) holesLocked(s span) (holes []span, unknown int64) {
	if s.from >= in.size() {
		return []span{s}, -1
	}
	var taken []span
	unknown = -1
	if end := min(s.to, int64(in.attr.Size)); s.from < end && in.attr.Alloc == in.attr.Size {
		taken = append(taken, span{s.from, end})
	} else if s.from < end {
		at := in.walkLocked(&in.overwritten, s.from, end, func(e dfs.Extent) bool {
			taken = append(taken, span{int64(e.Off), int64(e.End())})
			return true
		})
		if at < end {
			unknown = at
		}
	}
	taken = in.data.spans(taken, s)
	slices.SortFunc(taken, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	for _, t := range append(taken, span{s.to, s.to}) {
		if t.from > s.from {
			holes = append(holes, span{s.from, t.from})
		}
		if s.from = max(s.from, t.to); s.from >= s.to {
			break
		}
	}
	return holes, unknown
}

// findRoom gets what a write lacks. It returns the part of p to try again, which is shorter if the quota has no more.
// It fails with EDQUOT when not even the first byte fits.
func (in *inode) findRoom(ctx context.Context, lack *lack, p []byte) ([]byte, error) {
	// It asks for the whole write, because the leader may recall the present grant to make room.
	got, err := in.fs.grants.askGrant(ctx, lack.account, dfs.Use{Bytes: lengthOf(lack.holes)})
	switch {
	case err != nil || got.all:
		return p, err
	case lack.unknown >= 0:
		return p, in.load(ctx, lack.unknown, &in.overwritten) // +checklocksignore: load locks it
	}
	end, left := lack.off, got.left.Bytes
	for _, h := range lack.holes {
		if end = min(h.to, h.from+left); end < h.to {
			break
		}
		left, end = left-(h.to-h.from), lack.off+int64(len(p))
	}
	if end == lack.off {
		return nil, dfs.EDQUOT
	}
	return p[:end-lack.off], nil
}

// granted is the outcome of a request for a grant.
type granted struct {
	all  bool // the quotas had what was asked for. The grant may be void again
	left dfs.Use
}

// askGrant requests more of a grant.
func (g *grants) askGrant(ctx context.Context, account dfs.Account, need dfs.Use) (granted, error) {
	l := g.leases
	l.mu.Lock()
	round := l.round
	l.mu.Unlock()
	reply, err := ask(ctx, g.link, metapb.MetaClient.Grant, func(session uint64) *metapb.GrantRequest {
		return &metapb.GrantRequest{Session: session, Account: rpc.AccountToProto(account), Bytes: need.Bytes, Files: need.Files}
	})
	if err != nil {
		return granted{}, err
	}
	got := dfs.Use{Bytes: reply.Bytes, Files: reply.Files}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.round != round || reply.Number < g.number || !l.ofTerm(reply.Number) {
		l.mu.Unlock()
		err := pauseFor(ctx, time.Millisecond)
		l.mu.Lock()
		return granted{all: got != dfs.Use{}}, err
	}
	if g.of[account] == nil {
		if g.of == nil || len(g.of) >= grantsMax {
			g.dropAll()
			g.of = map[dfs.Account]*grant{}
		}
		g.of[account] = &grant{}
	}
	h := g.of[account]
	h.free = reply.NoOwnerQuota
	h.left = dfs.Use{Bytes: min(h.left.Bytes+got.Bytes, grantMax), Files: min(h.left.Files+got.Files, grantMax)}
	return granted{got.Covers(need), h.left}, nil
}

// grantMax keeps sums of grants without a limit from overflowing.
const grantMax = 1 << 60

// answerReturnGrants drops grants, and sends the leader all that has used them. It also reports closed files, so that the
// leader can free the removed ones. It does not answer if that fails.
func (fs *FS) answerReturnGrants(r *metapb.Recall) {
	fs.grants.giveBack(r)
	err := fs.changes.flushInTime(fs.ctx)
	if err == nil && (r.AllAccounts || len(r.Accounts) > 0) {
		err = fs.writeBack(fs.ctx, false)
	}
	fs.files.mu.RLock()
	closed := len(fs.files.released) > 0 || len(fs.files.releasing) > 0
	fs.files.mu.RUnlock()
	if err == nil && closed {
		_, err = fs.beat(fs.ctx, fs.link.current.Load(), beat{})
	}
	if err == nil {
		fs.link.sendReturn(&metapb.ReturnRequest{Settled: r.Number})
	} else if fs.ctx.Err() == nil {
		fs.cfg.Logger.Warn("cannot return this mount's part of a quota", "err", err)
	}
}
