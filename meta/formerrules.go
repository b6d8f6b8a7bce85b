package meta

import (
	"cmp"

	"dfs"
)

// Snapshots have no quotas, schedules, limits of history or trash rules. From TrustLevel on, the last ones of a freed
// folder stay in FormerRulesTable, and a restore gives them to the folder's heir.

// folderRules is these four rows of a folder; empty: it has none.
type folderRules struct{ quota, schedule, limit, trash string }

func (r folderRules) needBorder() bool { return r.quota+r.schedule+r.limit != "" }

// rulesOf reads the rules that a folder has, or had when it was freed.
func (v View) rulesOf(folder dfs.Ino) (folderRules, error) {
	n := uint64(folder)
	e, err := v.Entry(FormerRulesTable, n)
	if e.Revision != 0 {
		d := decode("former rules", e.Value)
		r := folderRules{d.String(EntryBytesMax), d.String(EntryBytesMax), d.String(EntryBytesMax), d.String(EntryBytesMax)}
		return r, cmp.Or(err, d.Done())
	}
	row := func(k []byte) string {
		b, failure := v.r.Get(k)
		err = cmp.Or(err, failure)
		return string(b)
	}
	r := folderRules{quota: row(QuotaID{FolderQuota, n}.key()), limit: row(key1(kindHistoryLimit, n)), trash: row(key1(kindTrashRule, n))}
	s, failure := v.Schedule(folder)
	if s.gaps = nil; s.Own {
		r.schedule = string(s.encode(nil))
	}
	return r, cmp.Or(err, failure)
}

// keepRules notes the rules of a folder that is being freed, if a snapshot may have it.
func (tx *tx) keepRules(in *inode) error {
	if _, has := tx.memo.trashRules[in.Ino]; tx.memo.level < TrustLevel || !has && in.Area != in.Ino {
		return nil
	}
	holder, holderErr := tx.memo.holder(tx.v, in.Area, in.lastIn)
	r, err := tx.v.rulesOf(in.Ino)
	if err = cmp.Or(err, holderErr); err != nil || holder == 0 || r == (folderRules{}) {
		return err
	}
	b := appendString(appendString(appendString(appendString([]byte{rowVersion}, r.quota), r.schedule), r.limit), r.trash)
	return tx.putEntry(&Entry{Table: FormerRulesTable, Key: uint64(in.Ino), Revision: 1, Value: b})
}

// inheritRules gives a new folder the rules of an old one. It is empty, so there is nothing to number or count.
func (tx *tx) inheritRules(heir, old *inode) error {
	if !heir.IsDir() || tx.memo.level < TrustLevel {
		return nil
	}
	r, err := tx.v.rulesOf(old.Ino)
	n := uint64(heir.Ino)
	if r.trash != "" {
		rule, failure := decodeTrashRule([]byte(r.trash))
		err = cmp.Or(err, failure, tx.putTrashRule(heir.Ino, rule, false))
	}
	if err != nil || !r.needBorder() {
		return err
	}
	err = tx.t.Set(key1(kindArea, n), (&area{above: heir.Area, whole: true}).encode(nil))
	if heir.Area = heir.Ino; r.quota != "" {
		q, failure := decodeQuota(QuotaID{FolderQuota, n}, []byte(r.quota))
		err = cmp.Or(err, failure, tx.putQuota(&Quota{ID: q.ID, Max: q.Max, Soft: q.Soft, Grace: q.Grace, Counted: true, Since: tx.c.Time}))
	}
	if r.limit != "" {
		err = cmp.Or(err, tx.t.Set(key1(kindHistoryLimit, n), []byte(r.limit)))
	}
	if r.schedule != "" {
		s, failure := decodeSchedule(heir.Ino, []byte(r.schedule))
		err = cmp.Or(err, failure, tx.scheduleVolume(heir.Ino, s.Schedule))
	}
	return err
}

// SpentRules returns the changes that remove the rules of some folders which no snapshot has any more.
func (v View) SpentRules() (list []Entry, err error) {
	err = v.EachEntry(FormerRulesTable, 0, func(e Entry) (bool, error) {
		_, known, err := v.areaOf(dfs.Ino(e.Key))
		if !known {
			list = append(list, Entry{Table: e.Table, Key: e.Key, Revision: e.Revision + 1})
		}
		return len(list) < entriesMax, err
	})
	return list, err
}
