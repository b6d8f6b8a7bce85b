package delta

import (
	"cmp"
	"math"

	"dfs"
	"dfs/meta"
	"dfs/meta/query"
)

// Hints returns a scout for a caller with its own idea of a difference: its guide leads to each inode that has changed in any way
// between two snapshots, or with to 0 until the present. There is no guide if a snapshot may leave out names or has purged
// ones, since only a full walk meets all of those.
func Hints(now meta.View, from, to uint64) query.Scout {
	return func(top dfs.Ino, step func() error) (query.Guide, error) {
		k := Key{Top: top, From: from, To: to}
		if indexed, err := k.indexedFrom(now); err != nil || indexed == 0 || from < indexed || k.older() < indexed {
			return nil, err
		}
		target, err := now.AsSnapshot()
		if to != 0 {
			target = now.At(to)
		} else if open, failure := now.OpenSubvolumes(); failure != nil || len(open) > 0 {
			return nil, failure // the subvolumes within it may not know yet that they are
		}
		if err != nil {
			return nil, err
		}
		for _, v := range []meta.View{now.At(from), target} {
			if whole, err := isWhole(now, v); err != nil || !whole {
				return nil, err
			}
		}
		p := New(k, step)
		p.anyChange = true
		g, err := p.newGuide(now, target)
		return query.Guide(g), err
	}
}

// older returns the first of the snapshots.
func (k Key) older() uint64 { return min(cmp.Or(k.From, k.To), cmp.Or(k.To, k.From)) }

// indexedFrom returns the first snapshot from which on the index of old rows has each change; 0: none. A purge drops rows of
// the index, which matters only if one of the two snapshots had the file.
func (k Key) indexedFrom(now meta.View) (uint64, error) {
	features, err := now.Features()
	first := features.Indexed
	for _, number := range []uint64{k.From, k.To} {
		if number == 0 || err != nil {
			continue
		}
		var s meta.Snapshot
		if s, err = now.Snapshot(number); err != nil {
			break
		}
		err = now.EachEntry(meta.PurgedTable, 0, func(e meta.Entry) (bool, error) {
			if e.Revision <= max(first, k.older()) {
				return true, nil
			}
			had, err := now.Covers(&s, dfs.Ino(e.Key))
			a, subvolumeErr := now.SubvolumeRow(dfs.Ino(e.Key))
			gone := e.Key != 0 && (a == nil || a.Gone) // it is not known any more where that subvolume was
			if had || gone {
				first = e.Revision
			}
			return true, cmp.Or(err, subvolumeErr)
		})
	}
	return first, err
}

// isWhole reports whether a snapshot has the inodes of all names in its folders, except for purged ones.
func isWhole(now, v meta.View) (bool, error) {
	if v.Scope == nil {
		return true, nil
	}
	if v.Scope.Area != 0 {
		if may, err := query.MayHaveCrossings(now); err != nil || may {
			return false, err
		}
	}
	if !v.Scope.Partial {
		return true, nil
	}
	list, err := now.Schedules(0, math.MaxInt)
	for _, s := range list {
		if out, err := v.LeavesOut(&dfs.Attr{Area: s.Area}); err != nil || out {
			return false, err
		}
	}
	return true, err
}
