package meta

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"dfs"
	"dfs/meta/row"
)

// This file counts the bytes of old extents by area, from level 9 on. An old extent counts for the area that had its file
// when it became old. Area 0 has no row: its count is among the counters, which commands write anyway.

// countOld adds bytes to the history of an area.
func (tx *tx) countOld(area dfs.Ino, n int64) {
	if area == 0 {
		tx.counts.Old += n
		return
	}
	if tx.history == nil {
		tx.history = map[dfs.Ino]int64{}
	}
	tx.history[area] += n
}

// flushHistory writes the counts that the operation has changed.
func (tx *tx) flushHistory() error {
	if len(tx.history) == 0 {
		return nil
	}
	for _, area := range slices.Sorted(maps.Keys(tx.history)) {
		n, err := tx.v.HistoryBytes(area)
		k := row.Key1(row.KindHistoryBytes, uint64(area))
		switch n += uint64(tx.history[area]); {
		case err != nil || tx.history[area] == 0:
		case n == 0:
			err = tx.t.Delete(k)
		default:
			err = tx.t.Set(k, row.EncodeNumber(nil, n))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// HistoryBytes returns the bytes of the old extents of an area, without those of the areas in it. Area 0 is what is in no area.
// Below level 9 it is 0.
func (v View) HistoryBytes(area dfs.Ino) (uint64, error) {
	if area == 0 {
		c, err := v.CountersRow()
		err = cmp.Or(err, v.tallies(func(_ dfs.SessionID, t *row.Tally) { c.Old += t.Old }))
		return uint64(c.Old), err
	}
	return readNumber(v, row.Key1(row.KindHistoryBytes, uint64(area)), "history")
}

// HistoryCounted reports whether HistoryBytes has all old extents. After the rise to level 9, Sweep first counts the earlier ones.
func (v View) HistoryCounted() (bool, error) {
	level, _, err := v.Level()
	if err != nil || level < areaLevel {
		return false, err
	}
	b, err := v.Rows.Get(row.AreaKey(row.TableRecount, 0))
	return b == nil, err
}

// beginRecount has Sweep count the old extents of lower levels, if there are any.
func (tx *tx) beginRecount() error {
	k, _, err := tx.t.Last(OldBound(row.Key0(row.KindExtent)), OldBound(row.Key0(row.KindExtent+1)))
	if err != nil || k == nil {
		return err
	}
	return tx.t.Set(row.AreaKey(row.TableRecount, 0), (&row.Purging{From: row.Key0(row.KindExtent)}).Encode(nil))
}

// recount gives some old extents of lower levels their areas, and reports whether there was such work. No removed
// snapshot may be unswept, because the rows change their index.
func (tx *tx) recount() (did bool, err error) {
	stored := row.AreaKey(row.TableRecount, 0)
	b, err := tx.t.Get(stored)
	if err != nil || b == nil {
		return false, err
	}
	p, err := row.DecodePurging(b)
	if err != nil {
		return false, err
	}
	type uncounted struct {
		row.Keyed
		last uint64
	}
	var found []uncounted
	from, seen := p.From, 0
	p.From = nil
	err = EachOld(tx.t, from, row.Key0(row.KindExtent+1), func(k []byte, _, last uint64, stored []byte) (bool, error) {
		if seen++; seen > sweepMax && !bytes.Equal(k, from) {
			p.From = bytes.Clone(k)
			return false, nil
		}
		if stored[0] != row.AreaVersion {
			found = append(found, uncounted{row.Keyed{K: bytes.Clone(k), Row: bytes.Clone(stored)}, last})
		}
		return true, nil
	})
	for _, old := range found {
		area, _, areaErr := tx.v.LastArea(dfs.Ino(row.Number(old.K, 0)))
		born, plain := row.CutBorn(old.Row)
		if err = cmp.Or(err, areaErr, tx.dropOld(old.K, old.last)); err == nil && tx.memo.upTo(old.last) > born {
			err = tx.putOld(old.K, tx.memo.upTo(old.last), withArea(area, born, plain))
		}
	}
	if p.From == nil {
		return true, cmp.Or(err, tx.t.Delete(stored))
	}
	return true, cmp.Or(err, tx.t.Set(stored, p.Encode(nil)))
}
