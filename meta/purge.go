package meta

import (
	"bytes"
	"math"
	"slices"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/meta/row"
)

// Purge removes a file from all snapshots and from the trash at once. Sweep then frees its old bytes. The file of today
// stays, and later snapshots have it.
type Purge struct{ Ino dfs.Ino }

func (o *Purge) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	in, err := tx.inode(o.Ino)
	if err != nil {
		return Reply{}, err
	}
	versions, k := []*row.Inode{in}, row.Key1(row.KindInode, uint64(o.Ino))
	err = EachOld(tx.t, k, row.After(row.KindInode, uint64(o.Ino)), func(_ []byte, _, _ uint64, stored []byte) (bool, error) {
		old, err := row.DecodeInode(o.Ino, stored)
		versions = append(versions, old)
		return true, err
	})
	if err != nil {
		return Reply{}, err
	}
	versions = slices.DeleteFunc(versions, func(in *row.Inode) bool { return in == nil })
	if slices.ContainsFunc(versions, (*row.Inode).IsDir) {
		return Reply{}, dfs.EISDIR
	}
	for from := k; from != nil; {
		if from, _, err = tx.purgeRows(k, from, tx.memo.LastSnapshot); err != nil {
			return Reply{}, err
		}
	}
	for _, v := range versions {
		if tx.memo.Indexed != 0 { // the index has lost the file's changes
			if err := tx.putEntry(&Entry{Table: PurgedTable, Key: uint64(v.Area), Revision: tx.memo.LastSnapshot + 1, Value: []byte{1}}); err != nil {
				return Reply{}, err
			}
		}
		prefixes := v.Prefixes()
		for _, p := range prefixes[1:] {
			if err := tx.t.Set(append(row.Key0(row.KindPurge), p[:]...), (&row.Purging{UpTo: tx.memo.LastSnapshot, From: p[:]}).Encode(nil)); err != nil {
				return Reply{}, err
			}
		}
	}
	if in != nil && in.Trashed != 0 {
		err = tx.freeTrashed(in)
	}
	return Reply{}, err
}

const purgeSeeks = 4 // what a file costs a sweep beside its rows

// sweepPurged continues a purge, and reports whether there was one. From format.BatchedPurges on, it takes many small files at once.
func (tx *tx) sweepPurged() (swept bool, err error) {
	for hi, work := row.Key0(row.KindPurge+1), 0; err == nil && (!swept || work < sweepMax && tx.memo.level >= format.BatchedPurges); swept = true {
		k, b, failure := tx.t.Last(row.Key0(row.KindPurge), hi)
		if failure != nil || k == nil {
			return swept, failure
		}
		p, failure := row.DecodePurging(b)
		if hi = bytes.Clone(k); failure != nil {
			return true, failure
		}
		var rows int
		if p.From, rows, err = tx.purgeRows(hi[1:], p.From, p.UpTo); err != nil {
			return true, err
		}
		if p.From != nil {
			return true, tx.t.Set(hi, p.Encode(nil))
		}
		work, err = work+rows+purgeSeeks, tx.t.Delete(hi)
	}
	return true, err
}

// purgeRows takes some rows whose keys begin with prefix out of the snapshots up to a number. It returns the key at which
// it continues; nil: it is done. rows is about how many it has read.
func (tx *tx) purgeRows(prefix, from []byte, upTo uint64) (next []byte, rows int, err error) {
	type version struct {
		row.Keyed
		last uint64 // math.MaxUint64: the present row
	}
	var found []version
	hi, seen := row.After(prefix[0], row.Number(prefix, 0)), 0
	note := func(k []byte, born, last uint64, stored []byte) (bool, error) {
		if seen++; seen > sweepMax && !bytes.Equal(k, from) {
			next = bytes.Clone(k)
			hi = next
			return false, nil
		}
		if born < upTo {
			found = append(found, version{row.Keyed{K: bytes.Clone(k), Row: bytes.Clone(stored)}, last})
		}
		return true, nil
	}
	if err := EachOld(tx.t, from, hi, note); err != nil {
		return nil, 0, err
	}
	seen = 0
	err = tx.t.Scan(from, hi, func(k, stored []byte) (bool, error) {
		born, _ := row.CutBorn(stored)
		return note(k, born, math.MaxUint64, stored)
	})
	if err != nil {
		return nil, 0, err
	}
	for _, v := range found {
		_, plain := row.CutBorn(v.Row)
		holder, err := tx.memo.Holder(tx.v, row.OldSubvolume(v.Row), v.last)
		switch {
		case err != nil:
		case v.last == math.MaxUint64:
			err = tx.plain().Set(v.K, withBorn(nil, upTo, plain))
		case holder > upTo:
			if err = tx.dropOld(v.K, v.last); err == nil {
				err = tx.putOld(v.K, v.last, reborn(v.Row, upTo))
			}
		default:
			err = tx.dropOld(v.K, v.last)
		}
		if err != nil {
			return nil, 0, err
		}
	}
	return next, len(found) + seen, nil
}

// plain returns the table without the keeper.
func (tx *tx) plain() Table {
	if tx.keeper != nil {
		return tx.keeper.Table
	}
	return tx.t
}

// Purged reports whether a snapshot lacks the inode of one of its names. The next read reports a broken store.
func (v View) Purged(ino dfs.Ino) bool {
	if v.Scope != nil {
		in, err := v.InodeRow(ino)
		return err == nil && in == nil
	}
	row, err := v.get(row.Key1(row.KindInode, uint64(ino)))
	return err == nil && row == nil
}
