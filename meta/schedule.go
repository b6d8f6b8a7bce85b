package meta

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"dfs"
)

// Schedule says how often the leader creates a snapshot, and for how long all, hourly and daily ones stay.
type Schedule struct{ Every, All, Hourly, Daily time.Duration }

// AreaSchedule is what an area has had of schedules of its own.
type AreaSchedule struct {
	Area dfs.Ino
	Schedule
	Own   bool     // the schedule counts. Else its snapshots only expire
	Ended dfs.Time // when it ceased to count

	gaps []gap
}

// A gap is a time in which an area had its own schedule, or from which it was trimmed. The scheduled snapshots above with such numbers leave it out.
type gap struct{ after, upTo uint64 }

// gapOf returns the index of the gap that has a number, or -1.
func gapOf(gaps []gap, n uint64) int {
	return slices.IndexFunc(gaps, func(g gap) bool { return g.after < n && n <= g.upTo })
}

func (s *AreaSchedule) encode(b []byte) []byte {
	b = append(b, rowVersion)
	for _, d := range [...]time.Duration{s.Every, s.All, s.Hourly, s.Daily} {
		b = binary.AppendVarint(b, int64(d))
	}
	b = appendTime(b, s.Ended)
	for _, g := range s.gaps {
		b = binary.AppendUvarint(binary.AppendUvarint(b, g.after), g.upTo)
	}
	return b
}

func decodeSchedule(area dfs.Ino, b []byte) (AreaSchedule, error) {
	d := decode("schedule", b)
	span := func() time.Duration { return time.Duration(d.Varint()) }
	s := AreaSchedule{Area: area, Schedule: Schedule{span(), span(), span(), span()}, Ended: d.Time()}
	for len(d.Left) > 0 && d.Err == nil {
		g := gap{d.Uvarint(), d.Uvarint()}
		s.gaps, s.Own = append(s.gaps, g), g.upTo == anySnapshot
	}
	return s, d.Done()
}

// Schedule returns the schedule of an area. Its Area is 0 when there is none.
func (v View) Schedule(area dfs.Ino) (AreaSchedule, error) {
	b, err := v.r.Get(areaKey(tableSchedule, uint64(area)))
	if err != nil || b == nil {
		return AreaSchedule{}, err
	}
	return decodeSchedule(area, b)
}

// ScheduleIn returns the schedule that counts in an area. Its Area is 0 if that is the one of the whole file system.
func (v View) ScheduleIn(area dfs.Ino) (s AreaSchedule, err error) {
	err = v.eachAbove(area, func(at dfs.Ino) (_ bool, err error) {
		if s, err = v.Schedule(at); !s.Own {
			s = AreaSchedule{}
		}
		return !s.Own, err
	})
	return s, err
}

// Schedules lists at most limit schedules of areas whose numbers are above a bound.
func (v View) Schedules(above dfs.Ino, limit int) (list []AreaSchedule, err error) {
	err = v.eachIn(tableSchedule, uint64(above), func(area uint64, b []byte) (bool, error) {
		s, err := decodeSchedule(dfs.Ino(area), b)
		list = append(list, s)
		return len(list) < limit, err
	})
	return list, err
}

// Changed is Schedules for the areas that have changed since their last scheduled snapshots. Idle areas cost it nothing.
func (v View) Changed(above dfs.Ino, limit int) (list []AreaSchedule, err error) {
	err = v.eachIn(tableChanged, uint64(above), func(area uint64, _ []byte) (bool, error) {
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
	if s.gaps, err = tx.memo.neededGaps(tx.v, &s); err != nil {
		return Reply{}, err
	}
	if !s.Own {
		s.gaps = append(s.gaps, gap{tx.memo.lastSnapshot, anySnapshot})
	}
	s.Schedule, s.Ended = o.Schedule, dfs.Time{}
	return Reply{}, cmp.Or(tx.use(RuleAreaHistory), tx.t.Set(areaKey(tableSchedule, uint64(o.Area)), s.encode(nil)), tx.markChanged(o.Area, o.Every > 0))
}

// endSchedule lets an area follow the schedule above it again.
func (tx *tx) endSchedule(area dfs.Ino) error {
	if tx.memo.rules&RuleAreaHistory == 0 {
		return nil
	}
	s, err := tx.v.Schedule(area)
	if err != nil || s.Area == 0 {
		return err
	}
	was := s.Own
	if was {
		s.gaps[len(s.gaps)-1].upTo, s.Ended, s.Own = tx.memo.lastSnapshot, tx.c.Time, false
	}
	needed, err := tx.memo.needs(tx.v, &s)
	if err != nil {
		return err
	}
	if k := areaKey(tableSchedule, uint64(area)); needed {
		err = tx.t.Set(k, s.encode(nil))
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
	err = v.eachAbove(area, func(at dfs.Ino) (bool, error) {
		a, err := m.area(v, at)
		if err == nil && at != area {
			lists = append(lists, a.scheduled)
		}
		return true, err
	})
	return append(lists, m.whole.scheduled), err
}

// neededGaps returns the gaps of a schedule that are open, or in which a scheduled snapshot above it still exists.
func (m *Memo) neededGaps(v View, s *AreaSchedule) (gaps []gap, err error) {
	lists, err := m.scheduledAbove(v, s.Area)
	for _, g := range s.gaps {
		if g.upTo == anySnapshot || slices.ContainsFunc(lists, func(list []uint64) bool { return newestUpTo(list, g.upTo) > g.after }) {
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
	s.gaps, err = m.neededGaps(v, s)
	return len(s.gaps) > 0 || len(a.scheduled) > 0, err
}

// Spent returns the areas of those ended schedules that no snapshot needs any more. PutSchedule removes them.
func (v View) Spent(list []AreaSchedule) (areas []dfs.Ino, err error) {
	var m Memo
	for _, s := range list {
		if s.Own {
			continue
		}
		if err := m.load(v); err != nil {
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
	return tx.mark(areaKey(tableChanged, uint64(area)), !changed, changed)
}

// noteChange tells the schedule that counts in an area of a change. Only the first change after a snapshot writes a row.
func (tx *tx) noteChange(area dfs.Ino) error {
	for area != 0 && tx.memo.rules&RuleAreaHistory != 0 {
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
