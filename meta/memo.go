package meta

import (
	"encoding/binary"

	"dfs"
)

// Memo has what each command would have to read of snapshots, trash and quotas. So a file system without them pays
// nothing. A Memo serves one table that nothing else writes to. The zero Memo is empty.
type Memo struct {
	loaded bool
	level  uint32 // of the state
	features
	snapshots  []uint64              // numbers of those of the whole file system that are not removed, in order
	whole      series                // the same, by kind
	areas      map[dfs.Ino]*areaMemo // those that commands have needed
	trashRules map[dfs.Ino]TrashRule
	quotas     map[QuotaID]bool
	opened     openedAreas
	reaped     reapMark
	joined     joinMarks
	split      dfs.ChunkID // see View.splitCounted
}

// features is the one row of kindFeatures.
type features struct {
	rules        dfs.Rules
	lastSnapshot uint64
}

func (f features) encode(b []byte) []byte {
	return binary.AppendUvarint(encodeNumber(b, uint64(f.rules)), f.lastSnapshot)
}

func decodeFeatures(b []byte) (features, error) {
	d := decode("features", b)
	f := features{rules: dfs.Rules(d.Uvarint32()), lastSnapshot: d.Uvarint()}
	return f, d.Done()
}

func (v View) features() (features, error) {
	b, err := v.r.Get(key0(kindFeatures))
	if err != nil || b == nil {
		return features{}, err
	}
	return decodeFeatures(b)
}

// Rules returns what the cluster has begun to use.
func (v View) Rules() (dfs.Rules, error) {
	f, err := v.features()
	return f.rules, err
}

// use notes that the cluster uses some rules, and writes the row of the features.
func (tx *tx) use(rules dfs.Rules) error {
	tx.memo.rules |= rules
	return tx.t.Set(key0(kindFeatures), tx.memo.features.encode(nil))
}

// load reads the rows, once.
func (m *Memo) load(v View) (err error) {
	if m.loaded {
		return nil
	}
	*m = Memo{trashRules: map[dfs.Ino]TrashRule{}, quotas: map[QuotaID]bool{}}
	if m.level, _, err = v.Level(); err != nil {
		return err
	}
	if m.split, err = v.splitCounted(); err != nil {
		return err
	}
	if m.features, err = v.features(); err != nil || m.rules == 0 {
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
	err = v.r.Scan(key0(kindTrashRule), key0(kindTrashRule+1), func(k, b []byte) (_ bool, err error) {
		m.trashRules[dfs.Ino(number(k, 0))], err = decodeTrashRule(b)
		return true, err
	})
	m.loaded = err == nil
	return err
}

// newest returns a number that no snapshot exceeds and each later one does; 0 when no row has to be kept.
func (m *Memo) newest() uint64 {
	if m.rules&RuleAreaHistory != 0 {
		return m.lastSnapshot
	}
	return m.upTo(anySnapshot)
}

// upTo returns the newest snapshot of the whole file system whose number is not above n; 0 when there is none.
func (m *Memo) upTo(n uint64) uint64 { return newestUpTo(m.snapshots, n) }
