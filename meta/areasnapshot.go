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
)

// This file stores the snapshots of areas. No command and no request reads those of other areas.

// The tables in the rows of kindAreaHistory. The table is the first number of a key.
const (
	tableSnapshot = 1 + iota // area, slot -> snapshot
	tableNumber              // number of a snapshot -> its area, its slot and its frame
	tablePath                // hash of a path, number -> marker: the snapshot's folder had that path
	tableRemoved             // number -> marker: Sweep has to free its old rows
	tableBand                // area -> band
	tableSchedule            // area -> schedule
	tableChanged             // area -> marker: it has changed since its last scheduled snapshot
	tableReady               // area -> the last snapshot before all of it had its number
	tableTrimmed             // number -> the key of the index from which on Sweep has to look at its old rows
	tableRecount             // 0 -> the key of an extent from which on Sweep has to count old rows
	tableHeir                // first folder of a family, heir -> marker
)

func areaKey(table uint64, numbers ...uint64) []byte {
	k := key1(kindAreaHistory, table)
	for _, n := range numbers {
		k = binary.BigEndian.AppendUint64(k, n)
	}
	return k
}

// eachIn calls fn for the rows of a table whose first number is above a bound, until fn returns false or an error.
func (v View) eachIn(table, above uint64, fn func(n uint64, b []byte) (bool, error)) error {
	return v.r.Scan(areaKey(table, above+1), areaKey(table+1), func(k, b []byte) (bool, error) { return fn(number(k, 1), b) })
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

// band is the row of an area that has had snapshots, or has such an area below it.
type band struct {
	own, below byte   // a bit for each band
	next       uint64 // the slot in the band to try next. Mounts may remember the slot of a removed snapshot for a while
}

func decodeBand(b []byte) (band, error) {
	d := decode("band", b)
	r := band{own: d.Byte(), below: d.Byte(), next: d.Uvarint()}
	return r, d.Done()
}

func (v View) band(area dfs.Ino) (band, error) {
	b, err := v.r.Get(areaKey(tableBand, uint64(area)))
	if err != nil || b == nil {
		return band{}, err
	}
	return decodeBand(b)
}

func (tx *tx) putBand(area dfs.Ino, b band) error {
	return tx.t.Set(areaKey(tableBand, uint64(area)), binary.AppendUvarint([]byte{rowVersion, b.own, b.below}, b.next))
}

// noteBelow tells an area and those above it that some bands are in use below them.
func (tx *tx) noteBelow(area dfs.Ino, bands byte) error {
	return tx.v.eachAbove(area, func(at dfs.Ino) (bool, error) {
		b, err := tx.v.band(at)
		if err != nil || b.below&bands == bands {
			return true, err
		}
		b.below |= bands
		return true, tx.putBand(at, b)
	})
}

// nestArea notes that a new area has come between an area and the one above it.
func (tx *tx) nestArea(inner, outer dfs.Ino) error {
	if tx.memo.rules&RuleAreaHistory == 0 {
		return nil
	}
	delete(tx.memo.areas, inner)
	b, err := tx.v.band(inner)
	if err != nil {
		return err
	}
	return tx.noteBelow(outer, b.own|b.below)
}

// takeBand returns the band of an area, and gives it one if it has none. It fails with ELOOP when none is left.
func (tx *tx) takeBand(area dfs.Ino) (band, error) {
	b, err := tx.v.band(area)
	if err != nil || b.own != 0 {
		return b, err
	}
	if b.own, err = tx.v.freeBand(area, b.below); err != nil {
		return b, err
	}
	above, err := tx.v.areaAbove(area)
	return b, cmp.Or(err, tx.noteBelow(above, b.own), tx.putBand(area, b))
}

// freeBand returns a band that is not among those used, and that neither an area nor one above it has. It fails with ELOOP.
func (v View) freeBand(area dfs.Ino, used byte) (byte, error) {
	err := v.eachAbove(area, func(at dfs.Ino) (bool, error) {
		other, err := v.band(at)
		used |= other.own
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
		s.slot = bandFirst + dfs.Slot(bits.TrailingZeros8(b.own)*bandSlots) + dfs.Slot(b.next)
		b.next = (b.next + 1) % bandSlots
		whole, wholeErr := tx.v.inSlot(s.slot) // of a lower level
		own, err := tx.v.ownInSlot(s.Area, s.slot)
		if err = cmp.Or(err, wholeErr); err != nil {
			return err
		}
		if whole.Number == 0 && own.Number == 0 {
			return tx.putBand(s.Area, b)
		}
	}
	return dfs.EMLINK
}

// ownInSlot is inSlot for the snapshots of an area.
func (v View) ownInSlot(area dfs.Ino, slot dfs.Slot) (Snapshot, error) {
	b, err := v.r.Get(areaKey(tableSnapshot, uint64(area), uint64(slot)))
	if err != nil || b == nil {
		return Snapshot{}, err
	}
	return decodeSnapshot(b)
}

// aboveInSlot is inSlot for the snapshots of an area and of those above it.
func (v View) aboveInSlot(area dfs.Ino, slot dfs.Slot) (s Snapshot, err error) {
	err = v.eachAbove(area, func(at dfs.Ino) (_ bool, err error) {
		s, err = v.ownInSlot(at, slot)
		return s.Number == 0, err
	})
	return s, err
}

// numbered is a row of tableNumber.
type numbered struct {
	area  dfs.Ino
	slot  dfs.Slot
	frame frame
}

func (n *numbered) encode(b []byte) []byte {
	return n.frame.append(binary.AppendUvarint(encodeNumber(b, uint64(n.area)), uint64(n.slot)))
}

func decodeNumbered(b []byte) (numbered, error) {
	d := decode("number of a snapshot", b)
	n := numbered{area: dfs.Ino(d.Uvarint()), slot: dfs.Slot(d.Uvarint32()), frame: readFrame(&d)}
	return n, d.Done()
}

func (v View) numbered(number uint64) (numbered, error) {
	b, err := v.r.Get(areaKey(tableNumber, number))
	if err != nil || b == nil {
		return numbered{}, err
	}
	return decodeNumbered(b)
}

// areaSnapshot reads the snapshot of an area by its number, also a removed one. Its number is 0 when there is none.
func (v View) areaSnapshot(number uint64) (Snapshot, error) {
	n, err := v.numbered(number)
	if err != nil || n.area == 0 {
		return Snapshot{}, err
	}
	return v.ownInSlot(n.area, n.slot)
}

// AreaSnapshots lists the snapshots of one area, the oldest first. Area 0 is the whole file system.
func (v View) AreaSnapshots(area dfs.Ino) ([]Snapshot, error) {
	if area == 0 {
		return v.Snapshots()
	}
	return v.snapshotsIn(areaKey(tableSnapshot, uint64(area)), areaKey(tableSnapshot, uint64(area)+1), false)
}

// AllAreaSnapshots lists at most limit snapshots of areas whose numbers are above a bound, the oldest first.
func (v View) AllAreaSnapshots(above uint64, limit int) (list []Snapshot, err error) {
	err = v.eachIn(tableNumber, above, func(number uint64, _ []byte) (bool, error) {
		s, err := v.areaSnapshot(number)
		if !s.removed {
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
		err = v.eachIn(tableSnapshot, last, func(area uint64, _ []byte) (bool, error) {
			last, found, list = area, true, append(list, dfs.Ino(area))
			return false, nil
		})
	}
	return list, err
}

// SnapshotsOf lists the snapshots that have the inodes of an area, the oldest first. Several may have the same
// name. Then the snapshot of the nearest area keeps that name, and the others show their aliases.
func (v View) SnapshotsOf(area dfs.Ino) (list []Snapshot, err error) {
	var gaps []gap
	add := func(at dfs.Ino) (bool, error) {
		own, err := v.AreaSnapshots(at)
		list = append(list, slices.DeleteFunc(own, func(s Snapshot) bool { return s.Scheduled() && gapOf(gaps, s.Number) >= 0 })...)
		if err != nil || at == 0 {
			return false, err
		}
		schedule, err := v.Schedule(at)
		gaps = append(gaps, schedule.gaps...)
		return true, err
	}
	if err = v.eachAbove(area, add); err == nil {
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
	err = v.eachAbove(deepest.Area, func(at dfs.Ino) (bool, error) {
		own, err := v.AreaSnapshots(at)
		list, above[at] = append(list, own...), true
		return true, err
	})
	names := p.fromRoot()
	for i := 1; err == nil && i <= len(names); i++ {
		path := "/" + strings.Join(names[:i], "/")
		err = v.r.Scan(areaKey(tablePath, hashName(path)), areaKey(tablePath, hashName(path)+1), func(k, _ []byte) (bool, error) {
			s, err := v.areaSnapshot(number(k, 2))
			if s.Path == path && !s.removed && !above[s.Area] {
				list = append(list, s)
			}
			return true, err
		})
	}
	list = slices.DeleteFunc(list, func(s Snapshot) bool {
		if !s.partial {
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

// alias names a snapshot where another one has its name.
func (s *Snapshot) alias() string { return fmt.Sprintf("@snapshot-%d", s.Number) }

// distinct gives each snapshot its alias whose name comes earlier in the list, and sorts the list by age.
func distinct(list []Snapshot) []Snapshot {
	seen := make(map[string]bool, len(list))
	for i := range list {
		if s := &list[i]; seen[s.Name] {
			s.Name = s.alias()
		} else {
			seen[s.Name] = true
		}
	}
	slices.SortFunc(list, byNumber)
	return list
}

// AreaPath is Path for an area. It reads the other names of the folders above only if the area has moved since its last snapshot,
// and likely lacks a name of its path.
func (v View) AreaPath(area dfs.Ino, likely ...string) (string, error) {
	_, b, err := v.r.Last(areaKey(tableSnapshot, uint64(area)), areaKey(tableSnapshot, uint64(area)+1))
	if err == nil && b != nil {
		s, err := decodeSnapshot(b)
		if a, walkErr := v.Walk(dfs.RootIno, s.Path); err != nil || walkErr == nil && a.Ino == area {
			return s.Path, err
		}
	}
	if err != nil {
		return "", err
	}
	return v.Path(area, likely...)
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
	if err != nil && !isVerdict(err) {
		return err
	}
	if top.Ino != s.Area || s.Path != "/"+strings.Join(namesOf(s.Path), "/") {
		return dfs.EAGAIN
	}
	n := numbered{area: s.Area}
	if n.frame, err = tx.v.frameAbove(s.Area); err != nil {
		return err
	}
	if err := tx.takeSlot(s); err != nil {
		return err
	}
	tx.memo.lastSnapshot++
	s.Number, n.slot = tx.memo.lastSnapshot, s.slot
	delete(tx.memo.areas, s.Area)
	if s.Scheduled() {
		err = tx.markChanged(s.Area, false)
	}
	return errors.Join(err, tx.putSnapshot(s), tx.t.Set(areaKey(tableNumber, s.Number), n.encode(nil)), tx.t.Set(s.pathKey(), markerRow),
		tx.use(dfs.RuleSnapshots|RuleAreaHistory))
}

func (s *Snapshot) pathKey() []byte { return areaKey(tablePath, hashName(s.Path), s.Number) }

// nextRemoved returns the oldest removed snapshot of an area. Its number is 0 when there is none.
func (v View) nextRemoved() (s Snapshot, err error) {
	err = v.eachIn(tableRemoved, 0, func(number uint64, _ []byte) (_ bool, err error) {
		if s, err = v.areaSnapshot(number); err == nil && !s.removed {
			err = fmt.Errorf("meta: snapshot %d is to be swept, and is not removed", number)
		}
		return false, err
	})
	return s, err
}

// decodeAreaHistory reads a row of any table.
func decodeAreaHistory(k, b []byte) (any, error) {
	lengths := map[uint64]int{tableSnapshot: 3, tablePath: 3, tableHeir: 3}
	if len(k) < 9 || len(k) != 1+8*max(2, lengths[number(k, 0)]) {
		return nil, errors.New("the key has the wrong length")
	}
	switch number(k, 0) {
	case tableSnapshot:
		return decodeSnapshot(b)
	case tableNumber:
		return decodeNumbered(b)
	case tableBand:
		return decodeBand(b)
	case tableSchedule:
		return decodeSchedule(dfs.Ino(number(k, 1)), b)
	case tableReady:
		return decodeNumber("ready", b)
	case tableTrimmed, tableRecount:
		return decodePurging(b)
	case tablePath, tableRemoved, tableChanged, tableHeir:
		return nil, nil
	}
	return nil, errors.New("the table is unknown")
}

// readAreaSnapshots checks that the tables agree, and that no two snapshots of one inode share a slot.
func (c *checker) readAreaSnapshots(m *Memo) {
	var want, got [tableHeir + 1]int
	c.each(kindAreaHistory, 2, func(k, b []byte) error {
		row, err := decodeAreaHistory(k, b)
		if err != nil {
			return err
		}
		if got[number(k, 0)]++; number(k, 0) == tableHeir {
			return c.readHeir(k)
		}
		s, is := row.(Snapshot)
		if !is {
			return nil
		}
		want[tableNumber]++
		want[tablePath]++
		markers := [][]byte{s.pathKey()}
		if s.removed {
			want[tableRemoved]++
			markers = append(markers, areaKey(tableRemoved, s.Number))
		}
		for _, marker := range markers {
			if b, err := c.v.r.Get(marker); err != nil || b == nil {
				c.other("snapshot %d lacks its row %x", s.Number, marker)
			}
		}
		if found, err := c.v.areaSnapshot(s.Number); err != nil || found.Number != s.Number || s.Number > m.lastSnapshot {
			c.other("the number of snapshot %d does not lead to it", s.Number)
		}
		above, err := c.v.areaAbove(s.Area)
		other, otherErr := c.v.aboveInSlot(above, s.slot)
		whole, wholeErr := c.v.inSlot(s.slot)
		if n := max(other.Number, whole.Number); n != 0 {
			c.other("snapshots %d and %d share a slot", s.Number, n)
		}
		return cmp.Or(err, otherErr, wholeErr)
	})
	for _, table := range []int{tableNumber, tablePath, tableRemoved} {
		if got[table] > want[table] {
			c.other("table %d has %d rows of snapshots that are gone", table, got[table]-want[table])
		}
	}
}

// dropAreaRows ends the schedule of an area whose folder is being freed. Its snapshots stay.
func (tx *tx) dropAreaRows(area dfs.Ino) error {
	if tx.memo.rules&RuleAreaHistory == 0 {
		return nil
	}
	return errors.Join(tx.t.Delete(areaKey(tableBand, uint64(area))), tx.endSchedule(area))
}
