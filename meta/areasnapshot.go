package meta

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"dfs"
	"dfs/meta/row"
)

// This file stores the snapshots of areas. No command and no request reads those of other areas.

// eachIn calls fn for the rows of a table whose first number is above a bound, until fn returns false or an error.
func (v View) eachIn(table, above uint64, fn func(n uint64, b []byte) (bool, error)) error {
	return v.Rows.Scan(row.AreaKey(table, above+1), row.AreaKey(table+1), func(k, b []byte) (bool, error) { return fn(row.Number(k, 1), b) })
}

// Snapshots that can have the same inode need different slots. So each area takes its slots from one band, which no area
// above it or below it has. Snapshots of the whole file system take the slots before the bands.
const (
	bandSlots = 1024
	bandFirst = dfs.SlotEnd - AreasNestedMax*bandSlots

	// AreasNestedMax is how many areas on one path can have snapshots of their own.
	AreasNestedMax = 6
	// AreaSnapshotsMax is SnapshotsMax for one area.
	AreaSnapshotsMax = 500
)

func (v View) band(area dfs.Ino) (row.Band, error) {
	return readRow(v, row.AreaKey(row.TableBand, uint64(area)), row.DecodeBand)
}

func (tx *tx) putBand(area dfs.Ino, b row.Band) error {
	return tx.t.Set(row.AreaKey(row.TableBand, uint64(area)), binary.AppendUvarint([]byte{row.Version, b.Own, b.Below}, b.Next))
}

// noteBelow tells an area and those above it that some bands are in use below them.
func (tx *tx) noteBelow(area dfs.Ino, bands byte) error {
	return tx.v.EachAbove(area, func(at dfs.Ino) (bool, error) {
		b, err := tx.v.band(at)
		if err != nil || b.Below&bands == bands {
			return true, err
		}
		b.Below |= bands
		return true, tx.putBand(at, b)
	})
}

// nestArea notes that a new area has come between an area and the one above it.
func (tx *tx) nestArea(inner, outer dfs.Ino) error {
	if tx.memo.Rules&RuleAreaHistory == 0 {
		return nil
	}
	delete(tx.memo.areas, inner)
	b, err := tx.v.band(inner)
	if err != nil {
		return err
	}
	return tx.noteBelow(outer, b.Own|b.Below)
}

// takeBand returns the band of an area, and gives it one if it has none. It fails with ELOOP when none is left.
func (tx *tx) takeBand(area dfs.Ino) (row.Band, error) {
	b, err := tx.v.band(area)
	if err != nil || b.Own != 0 {
		return b, err
	}
	if b.Own, err = tx.v.freeBand(area, b.Below); err != nil {
		return b, err
	}
	above, err := tx.v.AreaAbove(area)
	return b, cmp.Or(err, tx.noteBelow(above, b.Own), tx.putBand(area, b))
}

// freeBand returns a band that is not among those used, and that neither an area nor one above it has. It fails with ELOOP.
func (v View) freeBand(area dfs.Ino, used byte) (byte, error) {
	err := v.EachAbove(area, func(at dfs.Ino) (bool, error) {
		other, err := v.band(at)
		used |= other.Own
		return true, err
	})
	free := (used + 1) &^ used
	if err != nil || free >= 1<<AreasNestedMax {
		return 0, orVerdict(err, dfs.ELOOP)
	}
	return free, nil
}

// takeSlot gives a new snapshot a slot. It fails with EMLINK when none is left.
func (tx *tx) takeSlot(s *Snapshot) error {
	b, err := tx.takeBand(s.Area)
	if err != nil {
		return err
	}
	for range bandSlots {
		s.OwnSlot = bandFirst + dfs.Slot(bits.TrailingZeros8(b.Own)*bandSlots) + dfs.Slot(b.Next)
		b.Next = (b.Next + 1) % bandSlots
		whole, wholeErr := tx.v.InSlot(s.OwnSlot) // of a lower level
		own, err := tx.v.ownInSlot(s.Area, s.OwnSlot)
		if err = cmp.Or(err, wholeErr); err != nil {
			return err
		}
		if whole.Number == 0 && own.Number == 0 {
			return tx.putBand(s.Area, b)
		}
	}
	return dfs.EMLINK
}

// ownInSlot is InSlot for the snapshots of an area.
func (v View) ownInSlot(area dfs.Ino, slot dfs.Slot) (Snapshot, error) {
	return readRow(v, row.AreaKey(row.TableSnapshot, uint64(area), uint64(slot)), row.DecodeSnapshot)
}

// AboveInSlot is InSlot for the snapshots of an area and of those above it.
func (v View) AboveInSlot(area dfs.Ino, slot dfs.Slot) (s Snapshot, err error) {
	err = v.EachAbove(area, func(at dfs.Ino) (_ bool, err error) {
		s, err = v.ownInSlot(at, slot)
		return s.Number == 0, err
	})
	return s, err
}

func (v View) numbered(number uint64) (row.Numbered, error) {
	return readRow(v, row.AreaKey(row.TableNumber, number), row.DecodeNumbered)
}

// AreaSnapshot reads the snapshot of an area by its number, also a removed one. Its number is 0 when there is none.
func (v View) AreaSnapshot(number uint64) (Snapshot, error) {
	n, err := v.numbered(number)
	if err != nil || n.Area == 0 {
		return Snapshot{}, err
	}
	return v.ownInSlot(n.Area, n.Slot)
}

// AreaSnapshots lists the snapshots of one area, the oldest first. Area 0 is the whole file system.
func (v View) AreaSnapshots(area dfs.Ino) ([]Snapshot, error) {
	if area == 0 {
		return v.Snapshots()
	}
	return v.snapshotsIn(row.AreaKey(row.TableSnapshot, uint64(area)), row.AreaKey(row.TableSnapshot, uint64(area)+1), false)
}

// AllAreaSnapshots lists at most limit snapshots of areas whose numbers are above a bound, the oldest first.
func (v View) AllAreaSnapshots(above uint64, limit int) (list []Snapshot, err error) {
	err = v.eachIn(row.TableNumber, above, func(number uint64, _ []byte) (bool, error) {
		s, err := v.AreaSnapshot(number)
		if !s.Removed {
			list = append(list, s)
		}
		return len(list) < limit, err
	})
	return list, err
}

// SnapshotAreas lists the areas that have snapshots of their own, or removed ones that are not swept yet. It reads one row of each.
func (v View) SnapshotAreas() (list []dfs.Ino, err error) {
	for last, found := uint64(0), true; found && err == nil; {
		found = false
		err = v.eachIn(row.TableSnapshot, last, func(area uint64, _ []byte) (bool, error) {
			last, found, list = area, true, append(list, dfs.Ino(area))
			return false, nil
		})
	}
	return list, err
}

// SnapshotsOf lists the snapshots that have the inodes of an area, the oldest first. Several may have the same
// name. Then the snapshot of the nearest area keeps that name, and the others show their aliases.
func (v View) SnapshotsOf(area dfs.Ino) (list []Snapshot, err error) {
	var gaps []row.Gap
	add := func(at dfs.Ino) (bool, error) {
		own, err := v.AreaSnapshots(at)
		list = append(list, slices.DeleteFunc(own, func(s Snapshot) bool { return s.Scheduled() && gapOf(gaps, s.Number) >= 0 })...)
		if err != nil || at == 0 {
			return false, err
		}
		schedule, err := v.Schedule(at)
		gaps = append(gaps, schedule.Gaps...)
		return true, err
	}
	if err = v.EachAbove(area, add); err == nil {
		_, err = add(0)
	}
	return distinct(list), err
}

// SnapshotsFor lists the snapshots that may have a target, the oldest first. They are those of the areas above it, and of
// the folders that had a part of its path. Of several with one name, that of the deepest folder keeps it.
func (v View) SnapshotsFor(p Target) ([]Snapshot, error) {
	list, err := v.Snapshots()
	rules, rulesErr := v.Rules()
	if err = cmp.Or(err, rulesErr); err != nil || rules&RuleAreaHistory == 0 {
		return list, err
	}
	deepest, _, err := v.Deepest(p)
	if err != nil {
		return nil, err
	}
	above := map[dfs.Ino]bool{}
	err = v.EachAbove(deepest.Area, func(at dfs.Ino) (bool, error) {
		own, err := v.AreaSnapshots(at)
		list, above[at] = append(list, own...), true
		return true, err
	})
	names := p.fromRoot()
	for i := 1; err == nil && i <= len(names); i++ {
		path := "/" + strings.Join(names[:i], "/")
		err = v.Rows.Scan(row.AreaKey(row.TablePath, row.HashName(path)), row.AreaKey(row.TablePath, row.HashName(path)+1), func(k, _ []byte) (bool, error) {
			s, err := v.AreaSnapshot(row.Number(k, 2))
			if s.Path == path && !s.Removed && !above[s.Area] {
				list = append(list, s)
			}
			return true, err
		})
	}
	list = slices.DeleteFunc(list, func(s Snapshot) bool {
		if !s.Partial {
			return false
		}
		_, why := v.Then(s.Number, p) // the next read reports a broken store
		return errors.Is(why, ErrLeftOut)
	})
	slices.SortFunc(list, func(a, b Snapshot) int {
		return cmp.Or(cmp.Compare(strings.Count(b.Path, "/"), strings.Count(a.Path, "/")), cmp.Compare(b.Number, a.Number))
	})
	return distinct(list), err
}

// distinct gives each snapshot its alias whose name comes earlier in the list, and sorts the list by age.
func distinct(list []Snapshot) []Snapshot {
	seen := make(map[string]bool, len(list))
	for i := range list {
		if s := &list[i]; seen[s.Name] {
			s.Name = s.Alias()
		} else {
			seen[s.Name] = true
		}
	}
	slices.SortFunc(list, ByNumber)
	return list
}

// readyArea fails with EINVAL for what is no area, and with EBUSY while the leader numbers it.
func (v View) readyArea(area dfs.Ino) error {
	switch is, numbered, err := v.Area(area); {
	case err != nil || !is:
		return orVerdict(err, dfs.EINVAL)
	case !numbered:
		return dfs.EBUSY
	}
	return nil
}

// putAreaSnapshot is the end of PutSnapshot for an area.
func (tx *tx) putAreaSnapshot(s *Snapshot) error {
	if err := tx.v.readyArea(s.Area); err != nil {
		return err
	}
	if len(s.Path) >= dfs.PathMax {
		return dfs.ENAMETOOLONG
	}
	top, err := tx.v.Walk(dfs.RootIno, s.Path)
	if err != nil && !IsVerdict(err) {
		return err
	}
	if top.Ino != s.Area || s.Path != "/"+strings.Join(namesOf(s.Path), "/") {
		return dfs.EAGAIN
	}
	n := row.Numbered{Area: s.Area}
	if n.Frame, err = tx.v.frameAbove(s.Area); err != nil {
		return err
	}
	if err := tx.takeSlot(s); err != nil {
		return err
	}
	tx.memo.LastSnapshot++
	s.Number, n.Slot = tx.memo.LastSnapshot, s.OwnSlot
	delete(tx.memo.areas, s.Area)
	if s.Scheduled() {
		err = tx.markChanged(s.Area, false)
	}
	return errors.Join(err, tx.putSnapshot(s), tx.t.Set(row.AreaKey(row.TableNumber, s.Number), n.Encode(nil)), tx.t.Set(s.PathKey(), row.Marker),
		tx.use(dfs.RuleSnapshots|RuleAreaHistory))
}

// nextRemoved returns the oldest removed snapshot of an area. Its number is 0 when there is none.
func (v View) nextRemoved() (s Snapshot, err error) {
	err = v.eachIn(row.TableRemoved, 0, func(number uint64, _ []byte) (_ bool, err error) {
		if s, err = v.AreaSnapshot(number); err == nil && !s.Removed {
			err = fmt.Errorf("meta: snapshot %d is to be swept, and is not removed", number)
		}
		return false, err
	})
	return s, err
}

// dropAreaRows ends the schedule of an area whose folder is being freed. Its snapshots stay.
func (tx *tx) dropAreaRows(area dfs.Ino) error {
	if tx.memo.Rules&RuleAreaHistory == 0 {
		return nil
	}
	return errors.Join(tx.t.Delete(row.AreaKey(row.TableBand, uint64(area))), tx.endSchedule(area))
}
