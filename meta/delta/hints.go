package delta

import (
	"math"

	"dfs"
	"dfs/meta"
	"dfs/meta/query"
)

// Hints returns a guide for a caller with its own idea of a difference: it leads to each inode that has changed in any way. It is
// nil if there can be none, or if a snapshot may leave out names, since only a full walk meets all of those.
func Hints(now meta.View, k Key, stop func() error) (query.Guide, error) {
	features, err := now.Features()
	if err != nil || features.Indexed == 0 || min(k.From, k.To) < features.Indexed {
		return nil, err
	}
	for _, v := range []meta.View{now.At(k.From), now.At(k.To)} {
		if whole, err := isWhole(now, v); err != nil || !whole {
			return nil, err
		}
	}
	p := New(k, stop)
	p.anyChange = true
	return p.newGuide(now)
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
