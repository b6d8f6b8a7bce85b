package server

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
)

// schedulesPage is how many schedules the leader reads at once. The snapshots of such a page share one flush.
const schedulesPage = 1024

// folderSchedules follows the schedules of areas. An area costs it nothing between its snapshots, and little while it is idle.
type folderSchedules struct {
	l         *leadership
	intervals map[time.Duration]bool // of all schedules
	thinned   dfs.Ino                // the last area of the last round
}

func scheduleFrom(s *meta.AreaSchedule) schedule { return schedule{s.Every, s.All, s.Hourly, s.Daily} }

func (f *folderSchedules) run() {
	l := f.l
	looked, thinned := l.s.cfg.Now(), time.Now()
	for l.snapshots.rescheduled.Store(true); wait.For(l.ctx, scheduleLook); {
		now := l.s.cfg.Now()
		due := func(every time.Duration) bool { return every > 0 && !now.Truncate(every).Equal(looked.Truncate(every)) }
		if l.rules()&meta.RuleAreaHistory != 0 {
			l.log("cannot create the scheduled snapshot of a folder", f.createDue(due, now))
			if time.Since(thinned) >= thinEvery {
				thinned = time.Now()
				l.log("cannot remove an old snapshot of a folder", f.thinNext(now))
			}
		}
		looked = now
	}
}

// pages calls fn for the pages of a list of schedules, also after it has failed for one.
func (f *folderSchedules) pages(read func(meta.View, dfs.Ino, int) ([]meta.AreaSchedule, error), fn func([]meta.AreaSchedule) error) (first error) {
	for after := dfs.Ino(0); f.l.ctx.Err() == nil; {
		var page []meta.AreaSchedule
		err := f.l.s.node.Frozen(func(v meta.View) (err error) {
			page, err = read(v, after, schedulesPage)
			return err
		})
		if err != nil || len(page) == 0 {
			return cmp.Or(first, err)
		}
		after = page[len(page)-1].Area
		first = cmp.Or(first, fn(page))
	}
	return first
}

// createDue creates a snapshot of each area that has changed, and whose time has come.
func (f *folderSchedules) createDue(due func(time.Duration) bool, now time.Time) error {
	if f.l.snapshots.rescheduled.Swap(false) {
		f.intervals = map[time.Duration]bool{}
		err := f.pages(meta.View.Schedules, func(page []meta.AreaSchedule) error {
			for _, s := range page {
				f.intervals[s.Every] = true
			}
			return nil
		})
		if err != nil {
			f.l.snapshots.rescheduled.Store(true)
			return err
		}
	}
	for every := range f.intervals {
		if due(every) {
			return f.pages(meta.View.Changed, func(page []meta.AreaSchedule) error {
				return f.create(slices.DeleteFunc(page, func(s meta.AreaSchedule) bool { return !due(s.Every) }), now)
			})
		}
	}
	return nil
}

func (f *folderSchedules) create(list []meta.AreaSchedule, now time.Time) error {
	l := f.l
	if len(list) == 0 {
		return nil
	}
	if l.spaceIsShort() {
		l.room.noteYield()
		return nil
	}
	if err := l.leases.Ready(l.ctx); err != nil {
		return err
	}
	ops := make([]*meta.PutSnapshot, len(list))
	for i := range list {
		ops[i] = &meta.PutSnapshot{Name: scheduleFrom(&list[i]).name(now), Area: list[i].Area}
	}
	replies, err := snapshotter{l, flushMax, true}.create(l.ctx, ops...)
	for i, r := range replies {
		if r.Errno != dfs.OK && r.Errno != dfs.EEXIST { // of the last leader, or the clock was set back
			err = cmp.Or(err, fmt.Errorf("%q: %w", ops[i].Path, r.Errno))
		}
	}
	return errors.Join(err, f.thin(list, now))
}

// thinNext thins the next page of all areas, so that the snapshots of idle ones expire too.
func (f *folderSchedules) thinNext(now time.Time) error {
	var page []meta.AreaSchedule
	err := f.l.s.node.Frozen(func(v meta.View) (err error) {
		page, err = v.Schedules(f.thinned, schedulesPage/4)
		return err
	})
	if f.thinned = 0; len(page) == schedulesPage/4 {
		f.thinned = page[len(page)-1].Area
	}
	return cmp.Or(err, f.thin(page, now))
}

// thin removes the snapshots that some schedules do not keep, and the ended schedules that are left without any.
func (f *folderSchedules) thin(list []meta.AreaSchedule, now time.Time) error {
	l := f.l
	if l.snapshots.restoring.Load() > 0 || l.keeper.State().Bytes > 0 {
		return nil
	}
	var ops []meta.Op
	err := l.s.node.Frozen(func(v meta.View) error {
		for i := range list {
			s := list[i]
			own, err := v.AreaSnapshots(s.Area)
			if err != nil {
				return err
			}
			if top, err := v.GetAttr(s.Area); err == nil && top.Nlink == 0 && s.Own { // these snapshots may keep it from being freed
				s.Own, s.Ended = false, top.Ctime
			}
			for _, number := range expiredOf(&s, own, now) {
				ops = append(ops, &meta.RemoveSnapshot{Number: number})
			}
		}
		spent, err := v.Spent(list)
		for _, area := range spent {
			ops = append(ops, &meta.PutSchedule{Area: area, IfEnded: true})
		}
		return err
	})
	for batch := range slices.Chunk(ops, snapshotBatch) {
		if err == nil {
			_, err = keepAll(l, batch)
			l.snapshots.sweep.Wake()
		}
	}
	return err
}

// expiredOf returns the snapshots of an area that its schedule does not keep. After the end of a schedule, its newest
// snapshot ages too.
func expiredOf(s *meta.AreaSchedule, list []meta.Snapshot, now time.Time) (numbers []uint64) {
	list = slices.DeleteFunc(list, func(x meta.Snapshot) bool { return !x.Scheduled() })
	if !s.Own {
		list = append(list, meta.Snapshot{Area: s.Area, Time: s.Ended})
	}
	for {
		number := scheduleFrom(s).expired(list, now)
		if number == 0 {
			return numbers
		}
		numbers, list = append(numbers, number), slices.DeleteFunc(list, func(x meta.Snapshot) bool { return x.Number == number })
	}
}
