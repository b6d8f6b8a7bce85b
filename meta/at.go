package meta

import (
	"bytes"
	"math"

	"dfs"
	"dfs/meta/row"
)

// At returns a view of a snapshot, with the permissions of its time. If the snapshot is gone, its reads fail with ESTALE.
// One goroutine at a time may use the view.
func (v View) At(number uint64) View {
	s, err := v.Snapshot(number)
	if err != nil {
		v.Rows, v.cache = row.Failing{Err: err}, nil
		return v
	}
	return v.Of(&s)
}

// Of is At for a snapshot that the caller has read.
func (v View) Of(s *Snapshot) View {
	if v = v.asOf(s.Number); s.Area != 0 || s.Partial {
		v.Scope = &scope{*s, map[dfs.Ino]bool{}}
	}
	return v
}

// AsSnapshot returns the view of a snapshot of everything that would be taken now. It differs from the present only in that it
// lacks the inodes without a name.
func (v View) AsSnapshot() (View, error) {
	f, err := v.Features()
	return v.asOf(f.LastSnapshot + 1), err
}

// asOf returns a view of the rows as of a number. It is right only for the inodes that a snapshot with this number has.
func (v View) asOf(number uint64) View {
	v.Rows, v.SnapshotNumber = at{v.Rows, number}, number
	return v
}

// present returns the view of today's rows.
func (v View) present() View {
	if a, is := v.Rows.(at); is {
		v.Rows, v.SnapshotNumber, v.Scope, v.today = a.now, 0, nil, nil
	}
	return v
}

// isTop reports whether the view has nothing above a folder.
func (v View) isTop(folder dfs.Ino) bool {
	return folder == v.Root() || v.Scope != nil && folder == v.Scope.Area
}

// at is a Reader of the rows as one snapshot has them. Rows of other kinds than the kept ones are those of today.
type at struct {
	now      Reader
	snapshot uint64
}

// has reports whether the snapshot has a present row.
func (a at) has(stored []byte) bool {
	born, _ := row.CutBorn(stored)
	return stored != nil && born < a.snapshot
}

// Get implements Reader.
func (a at) Get(k []byte) ([]byte, error) {
	stored, err := a.now.Get(k)
	if err != nil || !row.KeptKind(k[0]) || a.has(stored) {
		return stored, err
	}
	var found []byte
	err = a.now.Scan(row.OldKey(k, a.snapshot), row.OldKey(k, math.MaxUint64), func(_, old []byte) (bool, error) {
		if a.has(old) {
			found = bytes.Clone(old)
		}
		return false, nil
	})
	return found, err
}

// Bounds of a scan.
const (
	oldPageFirst = 16  // keys of old rows that it reads ahead at first. Each further page is twice as long,
	oldPage      = 256 // up to this
	oldVersions  = 8   // old rows of one key that it passes before it seeks
)

// Scan implements Reader. It merges present rows with a page of old ones at a time. Its work grows with the keys that the caller
// passes, and not with later keys, or with the versions that other snapshots have.
func (a at) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	if !row.KeptKind(lo[0]) {
		return a.now.Scan(lo, hi, fn)
	}
	for more, keys := true, oldPageFirst; more && bytes.Compare(lo, hi) < 0; keys = min(2*keys, oldPage) {
		old, end, err := a.page(lo, hi, keys)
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

// page returns the snapshot's old rows among so many keys from lo on, and the key after these.
func (a at) page(lo, hi []byte, keys int) (old []row.Keyed, end []byte, err error) {
	var key []byte
	end, versions := hi, 0
	for from := OldBound(lo); from != nil && err == nil; {
		start := from
		from = nil
		err = a.now.Scan(start, OldBound(hi), func(oldK, stored []byte) (bool, error) {
			k, last, ok := row.CutOldKey(oldK)
			if !ok {
				return false, row.ErrOldKey
			}
			if !bytes.Equal(k, key) {
				if keys--; keys < 0 {
					end = bytes.Clone(k)
					return false, nil
				}
				key, versions = bytes.Clone(k), 0
			}
			if last >= a.snapshot && a.has(stored) {
				old = append(old, row.Keyed{K: key, Row: bytes.Clone(stored)})
			}
			switch versions++; {
			case versions < oldVersions:
			case last < a.snapshot:
				from = row.OldKey(key, a.snapshot)
			default:
				from = row.OldKey(key, math.MaxUint64)
			}
			return from == nil, nil
		})
	}
	return old, end, err
}

// merge calls fn for old rows and for the snapshot's present rows in [lo, hi), in the order of their keys.
func (a at) merge(lo, hi []byte, old []row.Keyed, fn func(k, v []byte) (bool, error)) (more bool, err error) {
	more = true
	before := func(k []byte) (err error) {
		for ; more && err == nil && len(old) > 0 && bytes.Compare(old[0].K, k) < 0; old = old[1:] {
			more, err = fn(old[0].K, old[0].Row)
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
	if !row.KeptKind(lo[0]) {
		return a.now.Last(lo, hi)
	}
	for {
		k, _, err := a.now.Last(lo, hi)
		if err != nil {
			return nil, nil, err
		}
		k = bytes.Clone(k)
		old, _, err := a.now.Last(OldBound(lo), OldBound(hi))
		if key, _, ok := row.CutOldKey(old); ok && bytes.Compare(key, k) > 0 {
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
