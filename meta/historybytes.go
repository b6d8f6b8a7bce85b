package meta

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"dfs"
)

// This file counts the bytes of old extents by area, from level 9 on. An old extent counts for the area that had its file
// when it became old. Area 0 has no row: its count is among the counters, which commands write anyway.

// countOld adds bytes to the history of an area.
func (tx *tx) countOld(area dfs.Ino, n int64) {
	if area == 0 {
		tx.counts.old += n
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
		k := key1(kindHistoryBytes, uint64(area))
		switch n += uint64(tx.history[area]); {
		case err != nil || tx.history[area] == 0:
		case n == 0:
			err = tx.t.Delete(k)
		default:
			err = tx.t.Set(k, encodeNumber(nil, n))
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
		c, err := v.counters()
		err = cmp.Or(err, v.tallies(func(_ dfs.SessionID, t *tally) { c.old += t.old }))
		return uint64(c.old), err
	}
	b, err := v.r.Get(key1(kindHistoryBytes, uint64(area)))
	if err != nil || b == nil {
		return 0, err
	}
	return decodeNumber("history", b)
}

// Histories is HistoryBytes for all areas that have some.
func (v View) Histories() (map[dfs.Ino]uint64, error) {
	all := map[dfs.Ino]uint64{}
	if n, err := v.HistoryBytes(0); err != nil {
		return nil, err
	} else if n != 0 {
		all[0] = n
	}
	return all, v.r.Scan(key0(kindHistoryBytes), key0(kindHistoryBytes+1), func(k, b []byte) (_ bool, err error) {
		all[dfs.Ino(number(k, 0))], err = decodeNumber("history", b)
		return true, err
	})
}

// HistoryCounted reports whether HistoryBytes has all old extents. After the rise to level 9, Sweep first counts the earlier ones.
func (v View) HistoryCounted() (bool, error) {
	level, _, err := v.Level()
	if err != nil || level < areaLevel {
		return false, err
	}
	b, err := v.r.Get(areaKey(tableRecount, 0))
	return b == nil, err
}

// beginRecount has Sweep count the old extents of lower levels, if there are any.
func (tx *tx) beginRecount() error {
	k, _, err := tx.t.Last(oldBound(key0(kindExtent)), oldBound(key0(kindExtent+1)))
	if err != nil || k == nil {
		return err
	}
	return tx.t.Set(areaKey(tableRecount, 0), (&purging{from: key0(kindExtent)}).encode(nil))
}

// recount gives some old extents of lower levels their areas, and reports whether there was such work. No removed
// snapshot may be unswept, because the rows change their index.
func (tx *tx) recount() (did bool, err error) {
	row := areaKey(tableRecount, 0)
	b, err := tx.t.Get(row)
	if err != nil || b == nil {
		return false, err
	}
	p, err := decodePurging(b)
	if err != nil {
		return false, err
	}
	type uncounted struct {
		keyed
		last uint64
	}
	var found []uncounted
	from, seen := p.from, 0
	p.from = nil
	err = eachOld(tx.t, from, key0(kindExtent+1), func(k []byte, _, last uint64, row []byte) (bool, error) {
		if seen++; seen > sweepMax && !bytes.Equal(k, from) {
			p.from = bytes.Clone(k)
			return false, nil
		}
		if row[0] != areaVersion {
			found = append(found, uncounted{keyed{bytes.Clone(k), bytes.Clone(row)}, last})
		}
		return true, nil
	})
	for _, old := range found {
		area, _, areaErr := tx.v.areaOf(dfs.Ino(number(old.k, 0)))
		born, plain := cutBorn(old.row)
		if err = cmp.Or(err, areaErr, tx.dropOld(old.k, old.last)); err == nil && tx.memo.upTo(old.last) > born {
			err = tx.putOld(old.k, tx.memo.upTo(old.last), withArea(area, born, plain))
		}
	}
	if p.from == nil {
		return true, cmp.Or(err, tx.t.Delete(row))
	}
	return true, cmp.Or(err, tx.t.Set(row, p.encode(nil)))
}

// judgeHistories compares the counts with the sums of the old extents.
func (c *checker) judgeHistories(sums map[dfs.Ino]uint64) {
	c.each(kindHistoryBytes, 1, func(k, _ []byte) error {
		sums[dfs.Ino(number(k, 0))] += 0
		return nil
	})
	sums[0] += 0
	for _, area := range slices.Sorted(maps.Keys(sums)) {
		if n, err := c.v.HistoryBytes(area); err == nil && n != sums[area] {
			c.other("area %d has %d bytes of old extents, and counts %d", area, sums[area], n)
		} else if err != nil && area != 0 { // the check of the counters reports the rest
			c.other("the history of area %d: %v", area, err)
		}
	}
}
