package meta

import (
	"bytes"
	"math"
)

// at is a Reader of the rows as one snapshot has them. Rows of other kinds than the kept ones are those of today.
type at struct {
	now      Reader
	snapshot uint64
}

// has reports whether the snapshot has a present row.
func (a at) has(row []byte) bool {
	born, _ := cutBorn(row)
	return row != nil && born < a.snapshot
}

// Get implements Reader.
func (a at) Get(k []byte) ([]byte, error) {
	row, err := a.now.Get(k)
	if err != nil || !keptKind(k[0]) || a.has(row) {
		return row, err
	}
	var found []byte
	err = a.now.Scan(oldKey(k, a.snapshot), oldKey(k, math.MaxUint64), func(_, old []byte) (bool, error) {
		if a.has(old) {
			found = bytes.Clone(old)
		}
		return false, nil
	})
	return found, err
}

// oldPage is how many old rows a scan reads ahead.
const oldPage = 256

type keyed struct{ k, row []byte }

// Scan implements Reader. It merges present rows with a page of old ones at a time.
func (a at) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	if !keptKind(lo[0]) {
		return a.now.Scan(lo, hi, fn)
	}
	for more := true; more && bytes.Compare(lo, hi) < 0; {
		var old []keyed
		end := hi
		err := eachOld(a.now, lo, hi, func(k []byte, born, last uint64, row []byte) (bool, error) {
			switch {
			case born >= a.snapshot || last < a.snapshot:
			case len(old) == oldPage:
				end = bytes.Clone(k)
				return false, nil
			default:
				old = append(old, keyed{bytes.Clone(k), bytes.Clone(row)})
			}
			return true, nil
		})
		if err == nil {
			more, err = a.merge(lo, end, old, fn)
		}
		if err != nil {
			return err
		}
		lo = end
	}
	return nil
}

// merge calls fn for old rows and for the snapshot's present rows in [lo, hi), in the order of their keys.
func (a at) merge(lo, hi []byte, old []keyed, fn func(k, v []byte) (bool, error)) (more bool, err error) {
	more = true
	before := func(k []byte) (err error) {
		for ; more && err == nil && len(old) > 0 && bytes.Compare(old[0].k, k) < 0; old = old[1:] {
			more, err = fn(old[0].k, old[0].row)
		}
		return err
	}
	err = a.now.Scan(lo, hi, func(k, row []byte) (_ bool, err error) {
		if err = before(k); more && err == nil && a.has(row) {
			more, err = fn(k, row)
		}
		return more, err
	})
	if err == nil {
		err = before(hi)
	}
	return more, err
}

// Last implements Reader.
func (a at) Last(lo, hi []byte) (k, v []byte, err error) {
	if !keptKind(lo[0]) {
		return a.now.Last(lo, hi)
	}
	for {
		k, _, err := a.now.Last(lo, hi)
		if err != nil {
			return nil, nil, err
		}
		k = bytes.Clone(k)
		old, _, err := a.now.Last(oldBound(lo), oldBound(hi))
		if key, _, ok := cutOldKey(old); ok && bytes.Compare(key, k) > 0 {
			k = bytes.Clone(key)
		}
		if err != nil || k == nil {
			return nil, nil, err
		}
		if v, err := a.Get(k); err != nil || v != nil {
			return k, v, err
		}
		hi = k
	}
}
