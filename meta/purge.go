package meta

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"dfs"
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
	versions, k := []*inode{in}, key1(kindInode, uint64(o.Ino))
	err = eachOld(tx.t, k, after(kindInode, uint64(o.Ino)), func(_ []byte, _, _ uint64, row []byte) (bool, error) {
		old, err := decodeInode(o.Ino, row)
		versions = append(versions, old)
		return true, err
	})
	if err != nil {
		return Reply{}, err
	}
	versions = slices.DeleteFunc(versions, func(in *inode) bool { return in == nil })
	if slices.ContainsFunc(versions, (*inode).IsDir) {
		return Reply{}, dfs.EISDIR
	}
	for from := k; from != nil; {
		if from, _, err = tx.purgeRows(k, from, tx.memo.lastSnapshot); err != nil {
			return Reply{}, err
		}
	}
	for _, v := range versions {
		prefixes := v.prefixes()
		for _, p := range prefixes[1:] {
			err = cmp.Or(err, tx.t.Set(append(key0(kindPurge), p[:]...), (&purging{tx.memo.lastSnapshot, p[:]}).encode(nil)))
		}
	}
	if err == nil && in != nil && in.trashed != 0 {
		err = tx.freeTrashed(in)
	}
	return Reply{}, err
}

const purgeSeeks = 4 // what a file costs a sweep beside its rows

// purging is the row of extents or xattrs that are being removed from snapshots.
type purging struct {
	upTo uint64 // later snapshots keep them
	from []byte // the key at which that continues
}

func (p *purging) encode(b []byte) []byte { return append(encodeNumber(b, p.upTo), p.from...) }

func decodePurging(b []byte) (*purging, error) {
	d := decode("purge", b)
	p := &purging{upTo: d.Uvarint(), from: d.Rest()}
	return p, d.Done()
}

// sweepPurged continues a purge, and reports whether there was one. From TrustLevel on, it takes many small files at once.
func (tx *tx) sweepPurged() (swept bool, err error) {
	for hi, work := key0(kindPurge+1), 0; err == nil && (!swept || work < sweepMax && tx.memo.level >= TrustLevel); swept = true {
		k, b, failure := tx.t.Last(key0(kindPurge), hi)
		if failure != nil || k == nil {
			return swept, failure
		}
		p, failure := decodePurging(b)
		if hi = bytes.Clone(k); failure != nil {
			return true, failure
		}
		var rows int
		if p.from, rows, err = tx.purgeRows(hi[1:], p.from, p.upTo); err == nil && p.from != nil {
			return true, tx.t.Set(hi, p.encode(nil))
		}
		work, err = work+rows+purgeSeeks, cmp.Or(err, tx.t.Delete(hi))
	}
	return true, err
}

// purgeRows takes some rows whose keys begin with prefix out of the snapshots up to a number. It returns the key at which
// it continues; nil: it is done. rows is about how many it has read.
func (tx *tx) purgeRows(prefix, from []byte, upTo uint64) (next []byte, rows int, err error) {
	type version struct {
		keyed
		last uint64 // math.MaxUint64: the present row
	}
	var found []version
	hi, seen := after(prefix[0], number(prefix, 0)), 0
	note := func(k []byte, born, last uint64, row []byte) (bool, error) {
		if seen++; seen > sweepMax && !bytes.Equal(k, from) {
			next = bytes.Clone(k)
			hi = next
			return false, nil
		}
		if born < upTo {
			found = append(found, version{keyed{bytes.Clone(k), bytes.Clone(row)}, last})
		}
		return true, nil
	}
	err = eachOld(tx.t, from, hi, note)
	seen = 0
	err = cmp.Or(err, tx.t.Scan(from, hi, func(k, row []byte) (bool, error) {
		born, _ := cutBorn(row)
		return note(k, born, math.MaxUint64, row)
	}))
	for _, v := range found {
		_, plain := cutBorn(v.row)
		holder, holderErr := tx.memo.holder(tx.v, oldArea(v.row), v.last)
		switch err = cmp.Or(err, holderErr); {
		case err != nil:
		case v.last == math.MaxUint64:
			err = tx.plain().Set(v.k, withBorn(nil, upTo, plain))
		case holder > upTo:
			err = cmp.Or(tx.dropOld(v.k, v.last), tx.putOld(v.k, v.last, reborn(v.row, upTo)))
		default:
			err = tx.dropOld(v.k, v.last)
		}
	}
	return next, len(found) + seen, err
}

// plain returns the table without the keeper.
func (tx *tx) plain() Table {
	if tx.keeper != nil {
		return tx.keeper.Table
	}
	return tx.t
}

// purged reports whether a snapshot lacks the inode of one of its names. The next read reports a broken store.
func (v View) purged(ino dfs.Ino) bool {
	if v.scope != nil {
		in, err := v.inode(ino)
		return err == nil && in == nil
	}
	row, err := v.r.Get(key1(kindInode, uint64(ino)))
	return err == nil && row == nil
}

// EachName calls fn for the inode of a name in a folder, or with an empty name for those of all. It reads no inode, so it
// also has those that a snapshot lacks.
func (v View) EachName(folder dfs.Ino, name string, fn func(ino dfs.Ino, dir bool)) error {
	lo, hi := key1(kindDentry, uint64(folder)), after(kindDentry, uint64(folder))
	if name != "" {
		lo, hi = key2(kindDentry, uint64(folder), v.hash(name)), key2(kindDentry, uint64(folder), v.hash(name)+1)
	}
	return v.r.Scan(lo, hi, func(_, b []byte) (bool, error) {
		list, err := decodeDentries(b)
		for _, e := range list {
			if name == "" || name == e.name {
				fn(e.ino, e.mode == dfs.TypeDir)
			}
		}
		return true, err
	})
}

// EachTrashedIn is EachName for the trash of a folder, until fn returns false.
func (v View) EachTrashedIn(folder dfs.Ino, name string, fn func(Trashed) bool) error {
	if name != "" {
		return v.eachTrashedAs(folder, name, fn)
	}
	return v.r.Scan(key1(kindTrash, uint64(folder)), after(kindTrash, uint64(folder)), func(k, b []byte) (bool, error) {
		t, err := decodeTrashed(folder, dfs.Ino(number(k, 1)), b)
		return err == nil && fn(t), err
	})
}
