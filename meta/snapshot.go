package meta

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"dfs"
)

// Snapshot is the whole file system as of one moment.
type Snapshot struct {
	Number uint64 // never used again
	Name   string
	Time   dfs.Time
	By     string // empty: the schedule
	Nonce  uint64

	removed bool   // its old rows are being freed
	swept   []byte // the key of the index at which that continues; nil: at the beginning
}

// SnapshotsMax is how many named snapshots there can be, and how many scheduled ones. Each needs a slot. The kinds count
// apart, so that a mount cannot stop the schedule with snapshots of its own.
const SnapshotsMax = 5_000

// Scheduled reports whether the schedule has created the snapshot.
func (s *Snapshot) Scheduled() bool { return s.By == "" }

// Slot returns the slot of the snapshot's inodes.
func (s *Snapshot) Slot() dfs.Slot { return slotOf(s.Number) }

func slotOf(number uint64) dfs.Slot {
	return dfs.SlotFirst + dfs.Slot(number%uint64(dfs.SlotEnd-dfs.SlotFirst))
}

func (s *Snapshot) encode(b []byte) []byte {
	b = appendTime(appendString(encodeNumber(b, s.Number), s.Name), s.Time)
	b = binary.AppendUvarint(appendString(b, s.By), s.Nonce)
	if s.removed {
		b = append(append(b, 1), s.swept...)
	}
	return b
}

func decodeSnapshot(b []byte) (Snapshot, error) {
	d := decode("snapshot", b)
	s := Snapshot{Number: d.uvarint(), Name: d.string(dfs.NameMax), Time: d.time(), By: d.string(dfs.NameMax), Nonce: d.uvarint()}
	if len(d.b) > 0 {
		s.removed, s.swept = d.byte() == 1, d.rest()
	}
	return s, d.done()
}

func (tx *tx) putSnapshot(s *Snapshot) error {
	return tx.t.Set(key1(kindSnapshot, uint64(s.Slot())), s.encode(nil))
}

// inSlot reads the snapshot in a slot, also a removed one. Its number is 0 when there is none.
func (v View) inSlot(slot dfs.Slot) (Snapshot, error) {
	b, err := v.r.Get(key1(kindSnapshot, uint64(slot)))
	if err != nil || b == nil {
		return Snapshot{}, err
	}
	return decodeSnapshot(b)
}

// Snapshot returns the snapshot with a number; ESTALE when there is none.
func (v View) Snapshot(number uint64) (Snapshot, error) {
	s, err := v.inSlot(slotOf(number))
	if err == nil && (number == 0 || s.Number != number || s.removed) {
		err = dfs.ESTALE
	}
	return s, err
}

// Snapshots lists the snapshots, the oldest first.
func (v View) Snapshots() ([]Snapshot, error) { return v.snapshots(false) }

// snapshots lists the removed snapshots, or the rest.
func (v View) snapshots(removed bool) (list []Snapshot, err error) {
	err = v.r.Scan(key0(kindSnapshot), key0(kindSnapshot+1), func(_, b []byte) (bool, error) {
		s, err := decodeSnapshot(b)
		if s.removed == removed {
			list = append(list, s)
		}
		return true, err
	})
	slices.SortFunc(list, func(a, b Snapshot) int { return cmp.Compare(a.Number, b.Number) })
	return list, err
}

// SnapshotNamed finds a snapshot by its name. "@" and a time of RFC 3339 means the newest one that is not later. It fails
// with ENOENT.
func (v View) SnapshotNamed(name string) (Snapshot, error) {
	list, err := v.Snapshots()
	if err != nil {
		return Snapshot{}, err
	}
	if i := slices.IndexFunc(list, func(s Snapshot) bool { return s.Name == name }); i >= 0 {
		return list[i], nil
	}
	if t, err := time.Parse("@"+time.RFC3339Nano, name); err == nil {
		if !strings.ContainsAny(name, ".,") {
			t = t.Add(time.Second - 1) // a time covers its last unit
		}
		for _, s := range slices.Backward(list) {
			if !s.Time.Time().After(t) {
				return s, nil
			}
		}
	}
	return Snapshot{}, dfs.ENOENT
}

// At returns a view of a snapshot, with the permissions of its time.
func (v View) At(snapshot uint64) View {
	v.r, v.snapshot = at{v.r, snapshot}, snapshot
	return v
}

// ValidSnapshotName reports whether a user may give a snapshot this name. Names that begin with "@" are times.
func ValidSnapshotName(name string) bool {
	return checkName(name) == nil && !isDot(name) && len(name) <= dfs.NameMax && name[0] != '@' &&
		utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl)
}

// PutSnapshot creates a snapshot. The same nonce gets the same snapshot again. It fails with EEXIST for a name in use, and
// with EMLINK when there are too many.
type PutSnapshot struct {
	Name  string
	By    string // empty: the schedule
	Nonce uint64
}

func (o *PutSnapshot) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	if !ValidSnapshotName(strings.TrimPrefix(o.Name, "@")) || len(o.Name) > dfs.NameMax || len(o.By) > dfs.NameMax {
		return Reply{}, dfs.EINVAL
	}
	list, err := tx.v.Snapshots()
	if err != nil {
		return Reply{}, err
	}
	if i := slices.IndexFunc(list, func(s Snapshot) bool { return s.Name == o.Name }); i >= 0 {
		if o.Nonce == 0 || list[i].Nonce != o.Nonce {
			return Reply{}, dfs.EEXIST
		}
		return Reply{Token: list[i].Number}, nil
	}
	s := Snapshot{Name: o.Name, Time: tx.c.Time, By: o.By, Nonce: o.Nonce}
	if alike := slices.DeleteFunc(list, func(x Snapshot) bool { return x.Scheduled() != s.Scheduled() }); len(alike) >= SnapshotsMax {
		return Reply{}, dfs.EMLINK
	}
	for skip := range uint64(dfs.SlotEnd) {
		s.Number = tx.memo.lastSnapshot + 1 + skip
		there, err := tx.v.inSlot(s.Slot())
		if err != nil {
			return Reply{}, err
		}
		if there.Number != 0 {
			continue
		}
		tx.memo.lastSnapshot, tx.memo.snapshots = s.Number, append(tx.memo.snapshots, s.Number)
		return Reply{Token: s.Number}, cmp.Or(tx.putSnapshot(&s), tx.use(dfs.RuleSnapshots))
	}
	return Reply{}, dfs.EMLINK
}

// RemoveSnapshot hides a snapshot. Sweep then frees its old rows. It succeeds for one that is gone already.
type RemoveSnapshot struct{ Number uint64 }

func (o *RemoveSnapshot) apply(tx *tx) (Reply, error) {
	i := slices.Index(tx.memo.snapshots, o.Number)
	if err := tx.needOwn(); err != nil || i < 0 {
		return Reply{}, err
	}
	s, err := tx.v.Snapshot(o.Number)
	if err != nil {
		return Reply{}, err
	}
	s.removed = true
	tx.memo.snapshots = slices.Delete(tx.memo.snapshots, i, i+1)
	return Reply{}, tx.putSnapshot(&s)
}

// Sweep frees a bounded part of the old rows of purged files and removed snapshots. Reply.More says that there may be more.
type Sweep struct{}

// sweepMax is how many rows one Sweep looks at.
const sweepMax = 1024

func (*Sweep) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	if swept, err := tx.sweepPurged(); swept || err != nil {
		return Reply{More: true}, err
	}
	removed, err := tx.v.snapshots(true)
	if err != nil || len(removed) == 0 {
		return Reply{}, err
	}
	return Reply{More: true}, tx.sweepRemoved(&removed[0])
}

// sweepRemoved goes through the old rows whose newest snapshot was s. Those stay that the snapshot before has too.
func (tx *tx) sweepRemoved(s *Snapshot) error {
	lo, hi := key1(kindOldIndex, s.Number), key1(kindOldIndex, math.MaxUint64)
	if len(s.swept) > 0 {
		lo = s.swept
	}
	if i, _ := slices.BinarySearch(tx.memo.snapshots, s.Number); i < len(tx.memo.snapshots) {
		hi = key1(kindOldIndex, tx.memo.snapshots[i])
	}
	var free [][]byte
	seen, before := 0, tx.memo.upTo(s.Number)
	s.swept = nil
	err := tx.t.Scan(lo, hi, func(k, b []byte) (bool, error) {
		if seen++; seen > sweepMax {
			s.swept = bytes.Clone(k)
			return false, nil
		}
		born, err := decodeNumber("old index", b)
		if born >= before {
			free = append(free, bytes.Clone(k))
		}
		return true, err
	})
	for _, k := range free {
		err = cmp.Or(err, tx.dropOld(k[9:], number(k, 0)))
	}
	if s.swept != nil {
		return cmp.Or(err, tx.putSnapshot(s))
	}
	return cmp.Or(err, tx.t.Delete(key1(kindSnapshot, uint64(s.Slot()))))
}

// Unswept returns how many removed snapshots and parts of purged files still have old rows.
func (v View) Unswept() (n int, err error) {
	removed, err := v.snapshots(true)
	if err != nil {
		return 0, err
	}
	err = v.r.Scan(key0(kindPurge), key0(kindPurge+1), func(_, _ []byte) (bool, error) { n++; return true, nil })
	return n + len(removed), err
}

// OnlyIn returns, by snapshot, the bytes of extents that no other snapshot and no file of today has. It reads all old extents.
func (v View) OnlyIn() (map[uint64]uint64, error) {
	var m Memo
	if err := m.load(v); err != nil {
		return nil, err
	}
	sums := map[uint64]uint64{}
	err := eachOld(v.r, key0(kindExtent), key0(kindExtent+1), func(k []byte, born, last uint64, row []byte) (bool, error) {
		e, err := decodeExtent(number(k, 1), row)
		if s := m.upTo(last); s > born && m.upTo(s-1) <= born {
			sums[s] += uint64(e.Len)
		}
		return true, err
	})
	return sums, err
}

// readSnapshots checks the old rows, and counts their extents as live.
func (c *checker) readSnapshots() {
	var m Memo
	unswept, err := c.v.Unswept()
	if err = cmp.Or(err, m.load(c.v)); err != nil {
		c.other("%v", err)
		return
	}
	if m.newest() > m.lastSnapshot {
		c.other("snapshot %d is of the future", m.newest())
	}
	rows := 0
	c.each(kindOld, 0, func(old, row []byte) error {
		k, last, ok := cutOldKey(old)
		if !ok {
			c.other("key %x is of no old row", old)
			return nil
		}
		born, _ := cutBorn(row)
		if _, err := Dump(k, row); err != nil {
			return err
		}
		if e, err := decodeExtent(0, row); k[0] == kindExtent && err == nil {
			c.live[e.Chunk] += uint64(e.Len)
		}
		if m.upTo(last) <= born && unswept == 0 {
			c.other("no snapshot has the old row %x", old)
		}
		index, err := c.v.r.Get(indexKey(k, last))
		if rows++; !bytes.Equal(index, encodeNumber(nil, born)) {
			c.other("the index lacks the old row %x", old)
		}
		return err
	})
	if c.each(kindOldIndex, 1, func(_, _ []byte) error { rows--; return nil }); rows < 0 {
		c.other("the index has %d old rows that are gone", -rows)
	}
}
