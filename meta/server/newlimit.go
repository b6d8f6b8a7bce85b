package server

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
)

// This file makes new limits hold: it counts new quotas, and recalls the grants that a limit concerns.

// Times and bounds of new limits.
const (
	countEvery = time.Minute // between looks at all quotas for new ones
	countBatch = 256         // commands in one proposal
	graceEvery = time.Second // between looks for grace times that have ended
)

// worklist is a set that one goroutine fills and another empties. So no new quota or area makes the leader read all.
type worklist[T comparable] struct {
	mu  sync.Mutex
	set map[T]bool
}

func (w *worklist[T]) add(items ...T) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.set == nil {
		w.set = map[T]bool{}
	}
	for _, item := range items {
		w.set[item] = true
	}
}

func (w *worklist[T]) take() []T {
	w.mu.Lock()
	defer w.mu.Unlock()
	items := slices.Collect(maps.Keys(w.set))
	w.set = nil
	return items
}

// countQuotas counts the use of new quotas.
func (l *leadership) countQuotas() {
	var looked time.Time
	for more := true; more; more = l.quotas.count.Wait(l.ctx, countEvery) {
		if l.rules()&dfs.RuleQuotas == 0 {
			continue
		}
		if time.Since(looked) >= countEvery {
			looked = time.Now()
			var ids []meta.QuotaID
			l.log("cannot list the quotas", l.s.node.Frozen(func(v meta.View) (err error) {
				ids, err = v.Uncounted()
				return err
			}))
			l.quotas.uncounted.add(ids...)
		}
		l.log("cannot count the use of a new quota", l.countOnce(l.quotas.uncounted.take()))
	}
}

// countOnce counts those of some quotas that are new.
func (l *leadership) countOnce(ids []meta.QuotaID) error {
	if len(ids) == 0 {
		return nil
	}
	var count meta.Count
	err := l.s.node.Frozen(func(v meta.View) (err error) {
		count, err = v.Count(ids, func(area dfs.Ino) bool { _, was := l.areas.empty.LoadAndDelete(area); return was }, l.ctx.Err)
		return err
	})
	if err != nil || len(count.Ops) == 0 {
		return err
	}
	for id, linked := range count.Linked {
		if linked.Files > 0 {
			l.quotas.linked.Store(id, linked)
		}
	}
	for batch := range slices.Chunk(count.Ops, countBatch) {
		commands := make([]meta.Command, len(batch))
		for i, op := range batch {
			commands[i] = meta.Command{Time: l.s.now(), Op: op}
		}
		if _, err := l.s.node.ProposeIn(l.ctx, l.term, commands); err != nil {
			return l.s.failure(err)
		}
	}
	return recallFor(l.ctx, l, append(ids, count.Inner...)) // a grant may be older than the area above its own
}

// recallFor makes new limits of quotas hold. If no grant concerns them, it disturbs no mount.
func recallFor(ctx context.Context, l *leadership, ids []meta.QuotaID) error {
	all := slices.ContainsFunc(ids, meta.QuotaID.IsDefault)
	if !l.leases.NewLimits(ids) && !all {
		return nil
	}
	return l.settle(ctx, ids, all)
}

// endGraceTimes recalls the grants of quotas whose soft limit has begun to hold.
func endGraceTimes(l *leadership) {
	for wait.For(l.ctx, graceEvery) {
		ids := l.quotas.soft.take()
		if len(ids) == 0 {
			continue
		}
		promised, _ := l.leases.Promises(ids)
		ids = slices.DeleteFunc(ids, func(id meta.QuotaID) bool { return promised[id] == dfs.Use{} })
		l.quotas.soft.add(ids...)
		var over []meta.QuotaID
		err := l.s.node.LocalRead(func(v meta.View) error {
			for _, id := range ids {
				q, err := v.Quota(id)
				if err != nil {
					return err
				}
				if q == nil {
					continue
				}
				if most := q.Limits(l.s.now()); most.Bytes != q.Max.Bytes && promised[id].Bytes > 0 || most.Files != q.Max.Files && promised[id].Files > 0 {
					over = append(over, id)
				}
			}
			return nil
		})
		if len(over) > 0 {
			err = cmp.Or(err, recallFor(l.ctx, l, over))
		}
		l.log("cannot end the grace time of a quota", err)
	}
}

// releaseTrashed makes those of some inodes count for no quota that are in the trash, and that no session has open. known is
// as in reapAll.
func releaseTrashed(l *leadership, suspects []dfs.Ino) (known bool, err error) {
	if l.rules()&dfs.RuleQuotas == 0 || l.rules()&dfs.RuleTrash == 0 {
		return true, nil
	}
	for page := range slices.Chunk(suspects, trashPage) {
		var held []dfs.Ino
		err := l.s.node.LocalRead(func(v meta.View) error {
			for _, ino := range page {
				if is, err := v.IsHeld(ino); err != nil {
					return err
				} else if is {
					held = append(held, ino)
				}
			}
			return nil
		})
		if err != nil {
			return false, err
		}
		if len(held) == 0 {
			continue
		}
		idle, done, known := l.claim(held)
		if !known {
			return false, nil
		}
		if done(); len(idle) > 0 { // a program may open them meanwhile: its next write makes them count again
			if _, err := l.s.propose(l.ctx, &meta.ReleaseTrashed{Inodes: idle}); err != nil {
				return false, err
			}
		}
	}
	return true, nil
}

// releaseAllTrashed is releaseTrashed for the whole trash.
func releaseAllTrashed(l *leadership) (known bool, err error) {
	for after := dfs.Ino(0); ; {
		var page []dfs.Ino
		err := l.s.node.LocalRead(func(v meta.View) (err error) {
			page, err = v.Held(after, trashPage)
			return err
		})
		if err != nil || len(page) == 0 {
			return true, err
		}
		after = page[len(page)-1]
		if known, err := releaseTrashed(l, page); err != nil || !known {
			return known, err
		}
	}
}
