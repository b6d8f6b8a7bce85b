package client

import (
	"context"
	"errors"
	"time"

	"dfs"
)

// Linux does not report a store into a mapping. So the client finds room for the holes of a page when the kernel writes it
// back, and a refusal loses the store. See docs/internals/quotas.md.

// MappedMargin is how many bytes one client accepts beyond the quotas of an account, from stores into mappings.
const MappedMargin = 4 << 20

// recallPatience is how long a store waits for a grant while another client waits for the file.
const recallPatience = time.Second

// overdraft is what the stores of one account have taken without a grant. leases.mu guards it.
type overdraft struct {
	bytes  int64
	asking *grantAsked // nil: no request is under way
}

// grantAsked is a request for a grant, for which all stores of an account wait.
type grantAsked struct {
	began time.Time
	done  chan struct{}
	got   granted
	err   error
}

// spendStored takes what a store adds to the file from a grant, or from the margin. If neither has room, it returns the
// holes. endSpending must follow.
func (in *inode) spendStored(ctx context.Context, s span) (h *grant, refused []span, err error) {
	l := in.fs.leases
	if in.fs.Rules()&dfs.RuleQuotas == 0 {
		return nil, nil, nil
	}
	for full, fresh := false, false; ; {
		in.mu.Lock()
		var holes []span
		unknown := int64(-1)
		if end := min(s.to, in.size()); s.from < end { // a store does not make a file longer
			holes, unknown = in.holesLocked(span{s.from, end})
		}
		need, account := lengthOf(holes), in.attr.Account()
		in.mu.Unlock()
		if need == 0 {
			return nil, nil, nil
		}
		l.mu.Lock()
		if h := in.fs.grants.spendBytes(account, need); h != nil {
			l.mu.Unlock()
			return h, nil, nil
		}
		o := in.fs.grants.overdraftOf(account)
		switch {
		case !full:
			asked := in.fs.grants.askFor(o, account, need)
			l.mu.Unlock()
			if answered, err := in.awaitGrant(ctx, asked); !answered || err != nil {
				return nil, nil, err
			}
			full = !asked.got.all
		case !fresh: // another client may have filled the holes
			l.mu.Unlock()
			fresh = true
			_, err = in.fs.GetAttr(ctx, in.ino)
		case unknown >= 0:
			l.mu.Unlock()
			err = in.load(ctx, unknown, &in.overwritten) // +checklocksignore: load locks it
		case o.bytes+need <= MappedMargin:
			o.bytes += need
			l.mu.Unlock()
			return nil, nil, nil
		default:
			l.mu.Unlock()
			return nil, holes, nil
		}
		if err != nil {
			return nil, nil, err
		}
	}
}

func (g *grants) overdraftOf(account dfs.Account) *overdraft {
	if g.overdrafts[account] == nil {
		if g.overdrafts == nil || len(g.overdrafts) >= grantsMax {
			g.overdrafts = map[dfs.Account]*overdraft{}
		}
		g.overdrafts[account] = &overdraft{}
	}
	return g.overdrafts[account]
}

// askFor requests a grant, unless a request is under way. The caller holds leases.mu.
func (g *grants) askFor(o *overdraft, account dfs.Account, need int64) *grantAsked {
	if o.asking != nil {
		return o.asking
	}
	a := &grantAsked{began: time.Now(), done: make(chan struct{})}
	o.asking = a
	g.life.wg.Go(func() {
		defer close(a.done)
		a.got, a.err = g.askGrant(g.life.ctx, account, dfs.Use{Bytes: need})
		g.leases.mu.Lock()
		defer g.leases.mu.Unlock()
		if o.asking = nil; a.err == nil && a.got.all && a.got.left.Bytes >= need { // the use is within the limits again
			o.bytes = 0
		}
	})
	return a
}

// awaitGrant waits for an answer. It gives up when the lease on the file is recalled, because the leader may be waiting for
// a client that waits for the file. It also does when the leader fails: the bytes may well fit.
func (in *inode) awaitGrant(ctx context.Context, a *grantAsked) (answered bool, err error) {
	l := in.fs.leases
	for {
		l.mu.Lock()
		n := l.entry(in.ino)
		recalled := n != nil && n.recalled()
		l.mu.Unlock()
		if recalled && time.Since(a.began) >= recallPatience {
			return false, nil
		}
		select {
		case <-a.done:
			return a.err == nil, nil
		case <-ctx.Done():
			return false, context.Cause(ctx)
		case <-time.After(recallPatience / 4):
		}
	}
}

// writeAround writes the parts of a store that lie in no hole, and fails with EDQUOT.
func (f *File) writeAround(ctx context.Context, p []byte, off int64, holes []span) error {
	f.in.fs.kernel.disown(f.in.ino) // the kernel's pages have what the file lacks
	from, end := off, off+int64(len(p))
	for _, h := range append(holes, span{end, end}) {
		if h.from > from {
			if _, err := f.writeStored(ctx, p[from-off:h.from-off], from, nil); err != nil && !errors.Is(err, dfs.EDQUOT) {
				return err
			}
		}
		from = h.to
	}
	return dfs.EDQUOT
}
