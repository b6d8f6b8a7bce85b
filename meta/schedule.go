package meta

import (
	"cmp"
	"slices"

	"dfs"
	"dfs/meta/row"
)

// gapOf returns the index of the gap that has a number, or -1.
func gapOf(gaps []row.Gap, n uint64) int {
	return slices.IndexFunc(gaps, func(g row.Gap) bool { return g.After < n && n <= g.UpTo })
}

// Schedule returns the schedule of an area. Its Area is 0 when there is none.
func (v View) Schedule(area dfs.Ino) (AreaSchedule, error) {
	b, err := v.Rows.Get(row.AreaKey(row.TableSchedule, uint64(area)))
	if err != nil || b == nil {
		return AreaSchedule{}, err
	}
	return row.DecodeSchedule(area, b)
}

// ScheduleIn returns the schedule that counts in an area. Its Area is 0 if that is the one of the whole file system.
func (v View) ScheduleIn(area dfs.Ino) (s AreaSchedule, err error) {
	err = v.EachAbove(area, func(at dfs.Ino) (_ bool, err error) {
		if s, err = v.Schedule(at); !s.Own {
			s = AreaSchedule{}
		}
		return !s.Own, err
	})
	return s, err
}

// Schedules lists at most limit schedules of areas whose numbers are above a bound.
func (v View) Schedules(above dfs.Ino, limit int) (list []AreaSchedule, err error) {
	err = v.eachIn(row.TableSchedule, uint64(above), func(area uint64, b []byte) (bool, error) {
		s, err := row.DecodeSchedule(dfs.Ino(area), b)
		list = append(list, s)
		return len(list) < limit, err
	})
	return list, err
}

// Changed is Schedules for the areas that have changed since their last scheduled snapshots. Idle areas cost it nothing.
func (v View) Changed(above dfs.Ino, limit int) (list []AreaSchedule, err error) {
	err = v.eachIn(row.TableChanged, uint64(above), func(area uint64, _ []byte) (bool, error) {
		s, err := v.Schedule(dfs.Ino(area))
		list = append(list, s)
		return len(list) < limit, err
	})
	return list, err
}

// PutSchedule gives an area a schedule of its own, or without Own ends that. The row of an ended schedule goes when this
// command finds that no snapshot needs it. It fails with EBUSY while the leader numbers the area, and with ELOOP if it can have no snapshots.
type PutSchedule struct {
	Area dfs.Ino
	Own  bool
	Schedule
	IfEnded bool // it changes nothing if the area has its own schedule
}

func (o *PutSchedule) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	s, err := tx.v.Schedule(o.Area)
	if err != nil || o.IfEnded && s.Own {
		return Reply{}, err
	}
	if !o.Own {
		return Reply{}, tx.endSchedule(o.Area)
	}
	if min(o.Every, o.All, o.Hourly, o.Daily) < 0 {
		return Reply{}, dfs.EINVAL
	}
	if err = tx.v.readyArea(o.Area); err == nil && o.Every > 0 {
		_, err = tx.takeBand(o.Area)
	}
	if err != nil {
		return Reply{}, err
	}
	if s.Gaps, err = tx.memo.neededGaps(tx.v, &s); err != nil {
		return Reply{}, err
	}
	if !s.Own {
		s.Gaps = append(s.Gaps, row.Gap{After: tx.memo.LastSnapshot, UpTo: row.AnySnapshot})
	}
	s.Schedule, s.Ended = o.Schedule, dfs.Time{}
	return Reply{}, cmp.Or(tx.use(RuleAreaHistory), tx.t.Set(row.AreaKey(row.TableSchedule, uint64(o.Area)), s.Encode(nil)), tx.markChanged(o.Area, o.Every > 0))
}

// endSchedule lets an area follow the schedule above it again.
func (tx *tx) endSchedule(area dfs.Ino) error {
	if tx.memo.Rules&RuleAreaHistory == 0 {
		return nil
	}
	s, err := tx.v.Schedule(area)
	if err != nil || s.Area == 0 {
		return err
	}
	was := s.Own
	if was {
		s.Gaps[len(s.Gaps)-1].UpTo, s.Ended, s.Own = tx.memo.LastSnapshot, tx.c.Time, false
	}
	needed, err := tx.memo.needs(tx.v, &s)
	if err != nil {
		return err
	}
	if k := row.AreaKey(row.TableSchedule, uint64(area)); needed {
		err = tx.t.Set(k, s.Encode(nil))
	} else {
		err = tx.t.Delete(k)
	}
	if err = cmp.Or(err, tx.markChanged(area, false)); err != nil || !was {
		return err
	}
	return tx.noteChange(area) // the last snapshot above lacks it
}

// scheduledAbove lists the scheduled snapshots of each area above an area, and those of the whole file system.
func (m *Memo) scheduledAbove(v View, area dfs.Ino) (lists [][]uint64, err error) {
	err = v.EachAbove(area, func(at dfs.Ino) (bool, error) {
		a, err := m.area(v, at)
		if err == nil && at != area {
			lists = append(lists, a.scheduled)
		}
		return true, err
	})
	return append(lists, m.whole.scheduled), err
}

// neededGaps returns the gaps of a schedule that are open, or in which a scheduled snapshot above it still exists.
func (m *Memo) neededGaps(v View, s *AreaSchedule) (gaps []row.Gap, err error) {
	lists, err := m.scheduledAbove(v, s.Area)
	for _, g := range s.Gaps {
		if g.UpTo == row.AnySnapshot || slices.ContainsFunc(lists, func(list []uint64) bool { return newestUpTo(list, g.UpTo) > g.After }) {
			gaps = append(gaps, g)
		}
	}
	return gaps, err
}

// needs drops the gaps of a schedule that no snapshot needs, and reports whether its row has to stay.
func (m *Memo) needs(v View, s *AreaSchedule) (bool, error) {
	a, err := m.area(v, s.Area)
	if err != nil {
		return false, err
	}
	s.Gaps, err = m.neededGaps(v, s)
	return len(s.Gaps) > 0 || len(a.scheduled) > 0, err
}

// Spent returns the areas of those ended schedules that no snapshot needs any more. PutSchedule removes them.
func (v View) Spent(list []AreaSchedule) (areas []dfs.Ino, err error) {
	var m Memo
	for _, s := range list {
		if s.Own {
			continue
		}
		if err := m.Load(v); err != nil {
			return nil, err
		}
		if needed, err := m.needs(v, &s); err != nil {
			return nil, err
		} else if !needed {
			areas = append(areas, s.Area)
		}
	}
	return areas, nil
}

func (tx *tx) markChanged(area dfs.Ino, changed bool) error {
	delete(tx.memo.areas, area)
	return tx.mark(row.AreaKey(row.TableChanged, uint64(area)), !changed, changed)
}

// noteChange tells the schedule that counts in an area of a change. Only the first change after a snapshot writes a row.
func (tx *tx) noteChange(area dfs.Ino) error {
	for area != 0 && tx.memo.Rules&RuleAreaHistory != 0 {
		a, err := tx.memo.area(tx.v, area)
		switch {
		case err != nil:
			return err
		case !a.schedule.Own:
			area = a.above
		case a.changed || a.schedule.Every == 0:
			return nil
		default:
			return tx.markChanged(area, true)
		}
	}
	return nil
}
