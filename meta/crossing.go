package meta

import "dfs"

// MayHaveCrossings reports whether some area had hard links when it began. Without one, no link crosses a border.
func (v View) MayHaveCrossings() (may bool, err error) {
	err = v.r.Scan(key0(kindArea), key0(kindArea+1), func(_, b []byte) (bool, error) {
		a, err := decodeArea(b)
		may = !a.whole
		return !may, err
	})
	return may, err
}

// EachCrossing calls fn for each name whose file has another area than its folder. It reads all names, until stop fails.
func (v View) EachCrossing(stop func() error, fn func(ofName, ofFile dfs.Ino) error) error {
	top, err := v.stale(dfs.RootIno)
	if err != nil {
		return err
	}
	return v.walk(&walked{inode: top}, func(dir *walked, _ string, in *inode) (*walked, error) {
		if in.IsDir() {
			return &walked{inode: in}, stop()
		} else if in.Area == dir.Area {
			return nil, nil
		}
		return nil, fn(dir.Area, in.Area)
	})
}

// SchedulesBetween lists the own schedules of an area and of those above it, as far as these do not contain another area.
func (v View) SchedulesBetween(area, other dfs.Ino) (list []AreaSchedule, err error) {
	err = v.eachAbove(area, func(at dfs.Ino) (bool, error) {
		if both, err := v.Inside(at, &dfs.Attr{Area: other}); err != nil || both {
			return false, err
		}
		s, err := v.Schedule(at)
		if s.Own {
			list = append(list, s)
		}
		return true, err
	})
	return list, err
}
