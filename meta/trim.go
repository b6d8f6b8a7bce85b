package meta

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"dfs"
	"dfs/meta/row"
)

// TrimSnapshot takes an area, with the areas in it, out of a scheduled snapshot above it. Sweep then frees its old rows. It
// fails with EINVAL unless View.MayTrim allows it.
type TrimSnapshot struct {
	Number uint64
	Area   dfs.Ino
}

func (o *TrimSnapshot) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	s, err := tx.v.Snapshot(o.Number)
	if err != nil {
		return Reply{}, err
	}
	if _, leftOut, err := tx.v.relation(&s, o.Area); err != nil || leftOut {
		return Reply{}, err
	}
	if may, err := tx.v.MayTrim(&s, o.Area); err != nil || !may {
		return Reply{}, orVerdict(err, dfs.EINVAL)
	}
	schedule, err := tx.v.Schedule(o.Area)
	schedule.Area = o.Area
	lists, listsErr := tx.memo.scheduledAbove(tx.v, o.Area)
	if err = cmp.Or(err, listsErr); err != nil {
		return Reply{}, err
	}
	added := row.Gap{UpTo: s.Number} // it begins at the snapshot before, so that gaps join
	for _, list := range lists {
		added.After = max(added.After, newestUpTo(list, s.Number-1))
	}
	gaps, err := tx.memo.neededGaps(tx.v, &schedule)
	schedule.Gaps, s.Partial = joinGaps(append(gaps, added)), true
	delete(tx.memo.areas, o.Area)
	return Reply{}, errors.Join(err, tx.use(RuleAreaHistory), tx.putSnapshot(&s), tx.t.Set(row.AreaKey(row.TableSchedule, uint64(o.Area)), schedule.Encode(nil)),
		tx.t.Set(row.AreaKey(row.TableTrimmed, s.Number), (&row.Purging{From: row.Key1(row.KindAreaIndex, s.Number)}).Encode(nil)))
}

// joinGaps sorts gaps, and joins those that touch.
func joinGaps(gaps []row.Gap) (joined []row.Gap) {
	slices.SortFunc(gaps, func(a, b row.Gap) int { return cmp.Compare(a.After, b.After) })
	for _, g := range gaps {
		if n := len(joined); n > 0 && g.After <= joined[n-1].UpTo {
			joined[n-1].UpTo = max(joined[n-1].UpTo, g.UpTo)
		} else {
			joined = append(joined, g)
		}
	}
	return joined
}

// Covers reports whether a snapshot has the inodes of an area.
func (v View) Covers(s *Snapshot, area dfs.Ino) (bool, error) {
	inside, leftOut, err := v.relation(s, area)
	return inside && !leftOut, err
}

// MayTrim reports whether TrimSnapshot can take an area out of a snapshot. The snapshot must be younger than the area. An
// older one has the area's files under the number of the area above, and would show them without their bytes.
func (v View) MayTrim(s *Snapshot, area dfs.Ino) (bool, error) {
	level, _, err := v.Level()
	if err != nil || level < areaLevel || !s.Scheduled() || area == 0 || area == s.Area {
		return false, err
	}
	if a, err := v.AreaRow(area); err != nil || a != nil && a.Open {
		return false, err
	}
	for _, since := range [...]dfs.Ino{0, area} {
		b, err := v.Rows.Get(row.AreaKey(row.TableReady, uint64(since)))
		if err != nil {
			return false, err
		}
		if b == nil {
			continue
		}
		if n, err := row.DecodeNumber("ready", b); err != nil || n >= s.Number {
			return false, err
		}
	}
	top, err := v.Of(s).InodeRow(area)
	return top != nil && top.Area == area, err
}

// noteReady notes that later snapshots have all of an area under its number, if one has only a part so. Area 0 stands for
// all areas of lower levels.
func (tx *tx) noteReady(area dfs.Ino) error {
	newest, err := tx.memo.Holder(tx.v, area, row.AnySnapshot)
	if err != nil || tx.memo.level < areaLevel || newest == 0 {
		return err
	}
	if area != 0 {
		if top, err := tx.v.asOf(newest).InodeRow(area); err != nil || top == nil || top.Area != area {
			return err
		}
	}
	return tx.t.Set(row.AreaKey(row.TableReady, uint64(area)), row.EncodeNumber(nil, tx.memo.LastSnapshot))
}

// sweepTrimmed passes on some old rows that a trimmed snapshot has lost, and reports whether there was such a snapshot.
func (tx *tx) sweepTrimmed() (swept bool, err error) {
	stored, b, err := tx.t.Last(row.AreaKey(row.TableTrimmed), row.AreaKey(row.TableTrimmed+1))
	if err != nil || stored == nil {
		return false, err
	}
	stored = bytes.Clone(stored)
	p, err := row.DecodePurging(b)
	if err == nil {
		p.From, err = tx.passOnSome(row.Number(stored, 1), p.From)
	}
	if err != nil || p.From == nil {
		return true, cmp.Or(err, tx.t.Delete(stored))
	}
	return true, tx.t.Set(stored, p.Encode(nil))
}
