package meta

import (
	"cmp"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/meta/row"
)

// Memo has what each command would have to read of snapshots, trash and quotas. So a file system without them pays
// nothing. A Memo serves one table that nothing else writes to. The zero Memo is empty.
type Memo struct {
	loaded bool
	level  uint32 // of the state
	row.Features
	snapshots  []uint64                   // numbers of those of the whole file system that are not removed, in order
	whole      series                     // the same, by kind
	subvolumes map[dfs.Ino]*subvolumeMemo // those that commands have needed
	trashRules map[dfs.Ino]TrashRule
	quotas     map[QuotaID]bool
	removing   map[dfs.Ino]bool // the folders of removals; nil: not read yet
	moves      map[uint64]bool  // the keys that MoveTable may have; nil: not read yet
	opened     openedSubvolumes
	reaped     reapMark
	joined     joinMarks
	marked     *[row.Spans][2]uint64 // key and revision of some entries of NewNamesTable
	split      dfs.ChunkID           // see View.splitCounted

	idle *workspace // of the last command
}

// Features returns the rules in use, and the last number of a snapshot.
func (v View) Features() (row.Features, error) {
	return readRow(v, row.Key0(row.KindFeatures), row.DecodeFeatures)
}

// Rules returns what the cluster has begun to use.
func (v View) Rules() (dfs.Rules, error) {
	f, err := v.Features()
	return f.Rules, err
}

// use notes that the cluster uses some rules, and writes the row of the features.
func (tx *tx) use(rules dfs.Rules) error {
	if tx.memo.Rules |= rules; rules&dfs.RuleSnapshots != 0 && tx.memo.level >= format.ChangeIndex {
		tx.memo.Indexed = cmp.Or(tx.memo.Indexed, tx.memo.LastSnapshot)
	}
	return tx.t.Set(row.Key0(row.KindFeatures), tx.memo.Features.Encode(nil))
}

// Load reads the rows, once.
func (m *Memo) Load(v View) (err error) {
	if m.loaded {
		return nil
	}
	*m = Memo{trashRules: map[dfs.Ino]TrashRule{}, quotas: map[QuotaID]bool{}}
	if m.level, _, err = v.Level(); err != nil {
		return err
	}
	if m.split, err = v.SplitCounted(); err != nil {
		return err
	}
	if m.Features, err = v.Features(); err != nil || m.Rules == 0 {
		m.loaded = err == nil
		return err
	}
	snapshots, err := v.Snapshots()
	if err != nil {
		return err
	}
	for _, s := range snapshots {
		m.snapshots = append(m.snapshots, s.Number)
		m.whole.add(&s)
	}
	quotas, err := v.Quotas()
	if err != nil {
		return err
	}
	for _, q := range quotas {
		m.quotas[q.ID] = true
	}
	err = v.Rows.Scan(row.Key0(row.KindTrashRule), row.Key0(row.KindTrashRule+1), func(k, b []byte) (_ bool, err error) {
		m.trashRules[dfs.Ino(row.Number(k, 0))], err = row.DecodeTrashRule(b)
		return true, err
	})
	m.loaded = err == nil
	return err
}

// Newest returns a number that no snapshot exceeds and each later one does; 0 when no row has to be kept.
func (m *Memo) Newest() uint64 {
	if m.Rules&RuleSubvolumeHistory != 0 {
		return m.LastSnapshot
	}
	return m.upTo(row.AnySnapshot)
}

// UpTo returns the newest snapshot of the whole file system whose number is not above n; 0 when there is none.
func (m *Memo) upTo(n uint64) uint64 { return newestUpTo(m.snapshots, n) }
