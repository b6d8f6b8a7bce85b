package lease

import (
	"context"
	"maps"
	"time"

	"dfs"
	"dfs/internal/wait"
)

// This file keeps the leases of all sessions within Config.Most.

// BytesEach is the memory of a lease on an inode that no other session has. BenchmarkScaleLeases measures it.
const BytesEach = 400

// Bounds of making room.
const (
	evictingMax = 16 << 10    // recalls under way; a client starts a goroutine for each
	evictBatch  = 64          // the leader recalls this part of the bound at once, so that answers come together
	roomWait    = time.Second // of a read at the bound. A recall may wait for that read, so it gets its lease then
	shrinkFrom  = 64          // leases of a session whose maps are worth making anew
)

// ages has all leases that the leader may recall to make room, in the order of their last grants. Table.mu guards it.
type ages struct {
	oldest, newest *lease
	listed         int
	all            int       // leases, also those that are recalled to make room
	stuck          int       // of these, those of silent sessions at the last look
	room           wait.News // all has fallen below the bound
}

// evicting returns the number of leases that are about to come back.
func (a *ages) evicting() int { return max(a.all-a.listed-a.stuck, 0) }

// renew makes a lease the newest.
func (a *ages) renew(h *lease) {
	a.unlist(h)
	if h.older = a.newest; h.older == nil {
		a.oldest = h
	} else {
		h.older.newer = h
	}
	a.newest, h.listed = h, true
	a.listed++
	h.session.listed++
}

func (a *ages) unlist(h *lease) {
	if !h.listed {
		return
	}
	if h.older == nil {
		a.oldest = h.newer
	} else {
		h.older.newer = h.newer
	}
	if h.newer == nil {
		a.newest = h.older
	} else {
		h.newer.older = h.older
	}
	h.older, h.newer, h.listed = nil, nil, false
	a.listed--
	h.session.listed--
}

// aboveLocked reports whether the leases take so many eighths of their bound.
//
// +checklocks:t.mu
func (t *Table) aboveLocked(eighths int) bool {
	return t.cfg.Most > 0 && t.ages.all >= t.cfg.Most/8*eighths
}

// evictLocked recalls the oldest leases, until three quarters of the bound stay. Clients of all versions understand that.
// The pages of an open file stay under a page lease, until that is the oldest.
//
// +checklocks:t.mu
func (t *Table) evictLocked() {
	a, most := &t.ages, t.cfg.Most
	// Silent sessions keep their leases until they end. The other ones must be able to work meanwhile.
	stay := max(most/4*3-a.stuck, most/8)
	if most == 0 || a.listed <= stay+most/evictBatch {
		return
	}
	for a.listed > stay && a.evicting() < evictingMax {
		h, may := a.oldest, staysPages
		if h.pagesOnly {
			may = staysNothing
		}
		le := t.inodes[h.ino]
		conflict := le.conflictUntil
		t.recallLocked(h.ino, le, h, may)
		le.conflictUntil = conflict
		if a.unlist(h); !time.Now().Before(h.session.until) {
			a.stuck++
		}
	}
}

// awaitRoomLocked lets a request wait at the bound, while leases are coming back.
//
// +checklocks:t.mu
func (t *Table) awaitRoomLocked(ctx context.Context) {
	if !t.aboveLocked(8) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, roomWait)
	defer cancel()
	for t.aboveLocked(8) && t.ages.evicting() > 0 && t.ages.room.Wait(ctx, &t.mu) == nil {
	}
}

// shrink frees the memory of leases that a session has returned: a map never shrinks.
func (s *session) shrink() {
	if s.peak >= shrinkFrom && len(s.leases) <= s.peak/4 {
		s.leases, s.recalls, s.sentRecalls, s.peak = tight(s.leases), tight(s.recalls), tight(s.sentRecalls), len(s.leases)
	}
}

func tight[V any](m map[dfs.Ino]V) map[dfs.Ino]V {
	out := make(map[dfs.Ino]V, len(m))
	maps.Copy(out, m)
	return out
}

// Count returns the number of leases of all sessions.
func (t *Table) Count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ages.all
}

// SetMost changes Config.Most.
func (t *Table) SetMost(most int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cfg.Most = most
}

// Most returns the present bound of the leases of all sessions.
func (t *Table) Most() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.cfg.Most
}

// sessionMostMax bounds the leases of one session in any table, because the leader drops them in one step when it ends.
const sessionMostMax = 4 << 20

// SessionMost returns how many leases one session can have. A client caches half as many, so one that has the table to itself
// evicts by its own order before the leader does.
func (t *Table) SessionMost() int { return sessionMost(t.Most()) }

func sessionMost(most int) int { return min(max(most, PerSessionMax), sessionMostMax) }

// isFullLocked reports whether a session can get no more leases.
//
// +checklocks:t.mu
func (t *Table) isFullLocked(s *session) bool { return len(s.leases) >= sessionMost(t.cfg.Most) }

// Trim frees what the table need not keep. The leader calls it about once a second.
func (t *Table) Trim() {
	t.RecallUnused(t.Most() / 2) // clients know better than the leader which leases they need
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.polls.expire(now)
	if t.ages.stuck = 0; t.ages.all > t.ages.listed {
		for _, s := range t.sessions {
			if !now.Before(s.until) {
				t.ages.stuck += len(s.leases) - s.listed
			}
		}
	}
	t.evictLocked()
}
