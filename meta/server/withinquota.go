package server

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/lease"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// This file finds room in quotas: for grants, and for the changes that the leader makes.

// Bounds of a grant, unless the mount needs more.
const (
	grantBytes = 256 << 20
	grantFiles = 4096
	grantPart  = 8 // of the room that is left
)

// rooms is the room in the quotas that exist, beside what is promised.
type rooms map[meta.QuotaID]dfs.Use

// findRoom calls take when the quotas have room for need, or when they have no more to give. With patient it has mounts
// return their grants for that. No other caller takes room meanwhile.
func (l *leadership) findRoom(ctx context.Context, need map[meta.QuotaID]dfs.Use, patient bool, take func(r rooms, enough bool) error) error {
	for settled := false; ; {
		l.quotas.taking.Lock()
		// The promises come first: a mount ends one only after the state counts its use.
		promised, known := l.leases.Promises(slices.Collect(maps.Keys(need)))
		r, short, open := rooms{}, []meta.QuotaID(nil), false
		var soft []meta.QuotaID
		err := l.s.failure(l.s.node.LocalRead(func(v meta.View) error {
			for id, use := range need {
				q, err := v.Quota(id)
				if err != nil {
					return err
				}
				if q == nil {
					continue
				}
				if q.Soft != (dfs.Use{}) {
					soft = append(soft, id)
				}
				if r[id] = q.Room(l.s.now()).Minus(promised[id]); !r[id].Covers(use) {
					short = append(short, id)
					open = open || r[id].Bytes < use.Bytes && promised[id].Bytes > 0 || r[id].Files < use.Files && promised[id].Files > 0
				}
			}
			return nil
		}))
		done := err != nil || !patient || (known || len(r) == 0) && (len(short) == 0 || settled && !open)
		if done && err == nil {
			err = take(r, len(short) == 0)
		}
		l.quotas.taking.Unlock()
		if done {
			l.quotas.soft.add(soft...)
			return err
		}
		settled = !orphansWait(l)
		if err := l.settle(ctx, short, false); err != nil {
			return err
		}
		if !settled && len(short) > 0 {
			wait.For(ctx, orphansPause)
		}
	}
}

// orphansPause is the time between two looks for room while orphansWait.
const orphansPause = 250 * time.Millisecond

// orphansWait reports whether removed files count for quotas only because some session has not told a new leader what it has
// open. That ends with the session at the latest.
func orphansWait(l *leadership) bool {
	_, done, known := l.claim(nil)
	if known {
		done()
		return false
	}
	var some []dfs.Ino
	err := l.s.node.LocalRead(func(v meta.View) (err error) {
		if some, err = v.Orphans(0, 1); err == nil && len(some) == 0 {
			some, err = v.Held(0, 1)
		}
		return err
	})
	return err == nil && len(some) > 0
}

// Grant lets a session add bytes or files to an account.
func (s *Server) Grant(ctx context.Context, req *metapb.GrantRequest) (*metapb.GrantReply, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	account := rpc.AccountFromProto(req.Account)
	if area := rpc.Identity(ctx).Area; area != 0 {
		if err := s.inside(area, []dfs.Ino{max(account.Area, dfs.RootIno)}); err != nil {
			return nil, err
		}
	}
	want := dfs.Use{Bytes: min(max(req.Bytes, 0), 1<<40), Files: min(max(req.Files, 0), grantFiles)}
	for {
		out, err := giveGrant(ctx, l, lease.GrantRequest{Session: dfs.SessionID(req.Session), Account: account, Limits: l.leases.LimitCount()}, want)
		if !errors.Is(err, lease.ErrNewLimit) {
			return out, err
		}
	}
}

func giveGrant(ctx context.Context, l *leadership, req lease.GrantRequest, want dfs.Use) (*metapb.GrantReply, error) {
	need, out := map[meta.QuotaID]dfs.Use{}, &metapb.GrantReply{NoOwnerQuota: true}
	err := l.s.read(ctx, func(v meta.View) (err error) {
		if req.IDs, err = v.QuotaIDs(req.Account); err != nil {
			return err
		}
		quotas, err := v.QuotasOf(req.Account)
		for _, q := range quotas {
			need[q.ID], out.NoOwnerQuota = want, out.NoOwnerQuota && q.ID.Kind == meta.FolderQuota
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(need) == 0 {
		out.Bytes, out.Files = meta.Unlimited, meta.Unlimited
		out.Number, err = l.leases.AddGrant(req, nil, dfs.Use{})
		return out, err
	}
	return out, l.findRoom(ctx, need, true, func(r rooms, _ bool) (err error) {
		left := dfs.Use{Bytes: meta.Unlimited, Files: meta.Unlimited}
		for _, room := range r {
			left = dfs.Use{Bytes: min(left.Bytes, room.Bytes), Files: min(left.Files, room.Files)}
		}
		out.Bytes, out.Files = share(want.Bytes, left.Bytes, grantBytes), share(want.Files, left.Files, grantFiles)
		out.Number, err = l.leases.AddGrant(req, slices.Collect(maps.Keys(r)), dfs.Use{Bytes: out.Bytes, Files: out.Files})
		return err
	})
}

// share returns how much of what is left a mount gets.
func share(need, left, most int64) int64 {
	if need == 0 || left <= 0 {
		return 0
	}
	return min(left, max(need, min(most, left/grantPart)))
}

// needsRoom reports whether quotas may refuse a command. They never refuse the file in which packing holds its copies, because
// packing frees space. That file is root's, has no permissions, and can get no name.
func needsRoom(c meta.Command) bool {
	op, is := c.Op.(*meta.Create)
	packs := is && op.Tmpfile && op.Excl && op.Parent == dfs.RootIno && op.Mode == dfs.TypeFile && c.Cred.UID == 0
	return meta.Grows(c.Op) && !packs
}

// lockWithinQuotas is lock, and reserves what the commands add to quotas. It refuses them if there is no room.
func (m *mutation) lockWithinQuotas(ctx context.Context) error {
	if m.req.Leased || m.l.rules()&dfs.RuleQuotas == 0 || !slices.ContainsFunc(m.commands, needsRoom) {
		return m.lock(ctx)
	}
	// Mounts may need the inodes to return their grants, so the wait for room comes first. The recalls then bring changes
	// that may add more.
	reserved, fits, err := m.reserve(ctx, nil)
	if err == nil && fits {
		if err = m.lock(ctx); err == nil {
			_, fits, err = m.reserve(ctx, reserved)
		}
	}
	if err != nil || fits {
		return err
	}
	for i := range m.commands {
		if c := &m.commands[i]; meta.Grows(c.Op) {
			if create, ok := c.Op.(*meta.Create); ok {
				m.l.released(m.session, create.Ino)
			}
			c.Op = &meta.Refuse{Errno: dfs.EDQUOT}
		}
	}
	if reserved == nil {
		return m.lock(ctx)
	}
	return nil
}

// reserve reserves what the commands add beyond what it has reserved before. Only the first call waits. reserved is nil
// if the commands do not fit.
func (m *mutation) reserve(ctx context.Context, before map[meta.QuotaID]dfs.Use) (reserved map[meta.QuotaID]dfs.Use, fits bool, err error) {
	var need map[meta.QuotaID]dfs.Use
	err = m.l.s.read(ctx, func(v meta.View) (err error) {
		need, err = v.Growth(m.commands)
		return err
	})
	if err != nil {
		return nil, false, err
	}
	for id, use := range need {
		use = use.Minus(before[id])
		need[id] = dfs.Use{Bytes: max(use.Bytes, 0), Files: max(use.Files, 0)}
	}
	err = m.l.findRoom(ctx, need, before == nil, func(_ rooms, enough bool) error {
		if fits = enough; fits {
			reserved, m.ends = need, append(m.ends, m.l.leases.Reserve(need))
		}
		return nil
	})
	return reserved, fits, err
}
