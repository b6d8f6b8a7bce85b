package meta

import (
	"cmp"
	"math"

	"dfs"
)

// This file has the limits of a quota, and the default quotas that give them to users and groups.

// Unlimited is the room where there is no limit. Sums of it do not overflow.
const Unlimited = math.MaxInt64 >> 4

// Grace times in seconds.
const (
	DefaultGrace = 7 * 24 * 60 * 60
	GraceMax     = TrashKeepMax
)

// Overdue is when a use has passed its soft limits, in seconds since 1970; 0: it is not above that limit.
type Overdue struct{ Bytes, Files int64 }

// notePassing starts or ends the grace times. It follows each change of the use or of the limits.
func (q *Quota) notePassing(now dfs.Time) {
	since := func(was, used, soft int64) int64 {
		if !q.Counted || soft == 0 || used <= soft {
			return 0
		}
		return cmp.Or(was, now.Sec)
	}
	q.Passed = Overdue{since(q.Passed.Bytes, q.Used.Bytes, q.Soft.Bytes), since(q.Passed.Files, q.Used.Files, q.Soft.Files)}
}

// GraceEnds returns when the soft limits that the use has passed begin to hold.
func (q *Quota) GraceEnds() Overdue {
	end := func(passed int64) int64 {
		if passed == 0 {
			return 0
		}
		return passed + q.Grace
	}
	return Overdue{end(q.Passed.Bytes), end(q.Passed.Files)}
}

// Limits returns the limits that hold at a time; 0: none.
func (q *Quota) Limits(now dfs.Time) dfs.Use {
	most, ends := q.Max, q.GraceEnds()
	if ends.Bytes != 0 && now.Sec >= ends.Bytes {
		most.Bytes = q.Soft.Bytes
	}
	if ends.Files != 0 && now.Sec >= ends.Files {
		most.Files = q.Soft.Files
	}
	return most
}

// Room returns what may be added at a time. It is negative above a limit.
func (q *Quota) Room(now dfs.Time) dfs.Use {
	room, most := dfs.Use{Bytes: Unlimited, Files: Unlimited}, q.Limits(now)
	if q.Counted && most.Bytes > 0 {
		room.Bytes = most.Bytes - q.Used.Bytes
	}
	if q.Counted && most.Files > 0 {
		room.Files = most.Files - q.Used.Files
	}
	return room
}

// Everybody is the number of the default quota of users or of groups. It has no use itself. While it exists, each user or
// group with inodes has a row, which inherits its limits unless an admin has set others.
const Everybody = 1 << 32

// IsDefault reports whether the quota is a default one.
func (id QuotaID) IsDefault() bool { return id.Kind != FolderQuota && id.Number == Everybody }

// fallback returns the default quota that a quota may inherit. Root has none, so that an admin can always work.
func (id QuotaID) fallback() (QuotaID, bool) {
	return QuotaID{id.Kind, Everybody}, id.Kind != FolderQuota && id.Number != 0 && id.Number < Everybody
}

// inherited returns the quota of a user or a group without a row; nil when there is no default.
func (v View) inherited(id QuotaID) (*Quota, error) {
	from, has := id.fallback()
	if !has {
		return nil, nil
	}
	q, err := v.Quota(from)
	if q != nil {
		q.ID, q.Inherits = id, true
	}
	return q, err
}

// counts reports whether a quota has a row, or inherits one.
func (m *Memo) counts(id QuotaID) bool {
	from, has := id.fallback()
	return m.quotas[id] || has && m.quotas[from]
}

// bequeath gives the limits and the state of a default quota to its heirs. Without limits it removes them.
func (tx *tx) bequeath(from *Quota) error {
	list, err := tx.v.quotasIn(key1(kindQuota, uint64(from.ID.Kind)), from.ID.key())
	for _, q := range list {
		switch {
		case err != nil || !q.Inherits:
		case from.Max == dfs.Use{} && from.Soft == dfs.Use{}:
			err = tx.dropQuota(q.ID)
		default:
			q.Max, q.Soft, q.Grace, q.Counted = from.Max, from.Soft, from.Grace, q.Counted || from.Counted
			err = tx.putQuota(q)
		}
	}
	return err
}
