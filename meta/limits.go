package meta

import (
	"dfs"
	"dfs/meta/row"
)

// This file has the limits of a quota, and the default quotas that give them to users and groups.

// Grace times in seconds.
const (
	DefaultGrace = 7 * 24 * 60 * 60
	GraceMax     = TrashKeepMax
)

// Inherited returns the quota of a user or a group without a row; nil when there is no default.
func (v View) Inherited(id QuotaID) (*Quota, error) {
	from, has := id.Fallback()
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
	from, has := id.Fallback()
	return m.quotas[id] || has && m.quotas[from]
}

// bequeath gives the limits and the state of a default quota to its heirs. Without limits it removes them.
func (tx *tx) bequeath(from *Quota) error {
	list, err := tx.v.QuotasIn(row.Key1(row.KindQuota, uint64(from.ID.Kind)), from.ID.Key())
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
