package meta

import (
	"cmp"
	"maps"
	"slices"

	"dfs"
)

// This file has what admins decide about the history of an area, and what they see of it.

// PutHistoryLimit sets the bytes above which the leader shortens the history of an area. Area 0 is the whole file system.
type PutHistoryLimit struct {
	Area  dfs.Ino
	Bytes uint64 // 0: no limit
}

func (o *PutHistoryLimit) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	k := key1(kindHistoryLimit, uint64(o.Area))
	if o.Bytes == 0 {
		return Reply{}, tx.t.Delete(k)
	}
	if o.Area != 0 {
		if err := tx.v.readyArea(o.Area); err != nil {
			return Reply{}, err
		}
	}
	return Reply{}, tx.t.Set(k, encodeNumber(nil, o.Bytes))
}

// endLimit removes the limit of an area whose folder is being freed.
func (tx *tx) endLimit(area dfs.Ino) error {
	if tx.memo.level < areaLevel {
		return nil
	}
	return tx.t.Delete(key1(kindHistoryLimit, uint64(area)))
}

// HistoryLimits returns the limits by area.
func (v View) HistoryLimits() (map[dfs.Ino]uint64, error) {
	limits := map[dfs.Ino]uint64{}
	return limits, v.r.Scan(key0(kindHistoryLimit), key0(kindHistoryLimit+1), func(k, b []byte) (_ bool, err error) {
		limits[dfs.Ino(number(k, 0))], err = decodeNumber("limit of history", b)
		return true, err
	})
}

// readHistoryLimits checks that each limit has its area.
func (c *checker) readHistoryLimits() {
	c.each(kindHistoryLimit, 1, func(k, b []byte) error {
		area := dfs.Ino(number(k, 0))
		if _, err := decodeNumber("limit of history", b); err != nil || area == 0 {
			return err
		}
		is, _, err := c.v.Area(area)
		if err == nil && !is {
			c.ino(area, "has a limit of history, and is no area")
		}
		return err
	})
}

// HoldSnapshot keeps a scheduled snapshot from the schedule, from limits and from shortages, or ends that. It fails with
// ESTALE for a snapshot that is gone, and with EINVAL for a named one.
type HoldSnapshot struct {
	Number  uint64
	Release bool
}

func (o *HoldSnapshot) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	s, err := tx.v.Snapshot(o.Number)
	if err != nil || !s.Scheduled() {
		return Reply{}, orVerdict(err, dfs.EINVAL)
	}
	s.Held = !o.Release
	return Reply{}, tx.putSnapshot(&s)
}

// HasHistory reports whether there is an old row, or an entry of the trash.
func (v View) HasHistory() (bool, error) {
	for _, kind := range [...]byte{kindOld, kindTrashDue} {
		if k, _, err := v.r.Last(key0(kind), key0(kind+1)); err != nil || k != nil {
			return true, err
		}
	}
	return false, nil
}

// TrashBytes returns the bytes of the trash by area. It reads each inode there.
func (v View) TrashBytes() (map[dfs.Ino]uint64, error) {
	sums := map[dfs.Ino]uint64{}
	return sums, v.eachTrashedInode(func(_ int64, in *inode) error {
		if in.Alloc > 0 {
			sums[in.Area] += in.Alloc
		}
		return nil
	})
}

// HistoryUse is the bytes that the history of an area holds.
type HistoryUse struct {
	Area             dfs.Ino
	Snapshots, Trash uint64 // without the areas in it
	Total            uint64 // both, with the areas in it
	Limit            uint64 // of Total; 0: none
}

// HistoryUses lists the areas that hold history or have a limit, the largest first. all is as for Holdings, and trash is of TrashBytes.
func (v View) HistoryUses(all uint64, trash map[dfs.Ino]uint64) ([]*HistoryUse, error) {
	old, oldErr := v.oldBytes(all)
	limits, err := v.HistoryLimits()
	if err = cmp.Or(oldErr, err); err != nil {
		return nil, err
	}
	uses := map[dfs.Ino]*HistoryUse{}
	of := func(area dfs.Ino) *HistoryUse {
		if uses[area] == nil {
			uses[area] = &HistoryUse{Area: area, Snapshots: old[area], Trash: trash[area], Limit: limits[area]}
		}
		return uses[area]
	}
	for area := range limits {
		of(area)
	}
	for _, sums := range [...]map[dfs.Ino]uint64{old, trash} {
		for area, n := range sums {
			of(0).Total += n
			err = cmp.Or(err, v.eachAbove(area, func(at dfs.Ino) (bool, error) { of(at).Total += n; return true, nil }))
		}
	}
	of(0)
	return slices.SortedFunc(maps.Values(uses), func(a, b *HistoryUse) int { return cmp.Or(cmp.Compare(b.Total, a.Total), cmp.Compare(a.Area, b.Area)) }), err
}

// ScheduledIn lists the cuts that take all scheduled snapshots from an area, with the areas in it. kept counts the other
// snapshots that have some of it: named and held ones, and those that it cannot be taken out of.
func (v View) ScheduledIn(top dfs.Ino) (cuts []Cut, kept uint64, err error) {
	list, err := v.SnapshotsOf(top)
	areas, areasErr := v.SnapshotAreas()
	err = cmp.Or(err, areasErr)
	for _, area := range areas {
		inside, insideErr := v.Inside(top, &dfs.Attr{Area: area})
		if err = cmp.Or(err, insideErr); inside && area != top {
			own, ownErr := v.AreaSnapshots(area)
			list, err = append(list, own...), cmp.Or(err, ownErr)
		}
	}
	for i := 0; err == nil && i < len(list); i++ {
		c, may := Cut{Area: list[i].Area, Snapshot: &list[i]}, false
		if may, err = v.Inside(top, &dfs.Attr{Area: c.Area}); err == nil && !may {
			c.Area = top
			may, err = v.MayTrim(c.Snapshot, top)
		}
		if may && c.Snapshot.Scheduled() && !c.Snapshot.Held {
			cuts = append(cuts, c)
		} else {
			kept++
		}
	}
	return cuts, kept, err
}
