package meta

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"dfs"
)

// This file keeps old rows aside for snapshots. A row has born, the newest snapshot when it was written. An old row also
// has last, the newest snapshot when it was replaced. Snapshot s has the row if born < s <= last. See docs/internals/snapshots.md.

// keptKind reports whether snapshots have the rows of a kind.
func keptKind(kind byte) bool {
	return kind == kindInode || kind == kindDentry || kind == kindExtent || kind == kindXattr
}

// bornVersion begins a row whose born is not 0. Then come born and the plain row.
const bornVersion = 2

// areaVersion begins an old row that has its area. Then come the area, born and the plain row.
const areaVersion = 3

// cutBorn returns born and the plain row.
func cutBorn(b []byte) (born uint64, plain []byte) {
	if len(b) == 0 || b[0] != bornVersion && b[0] != areaVersion {
		return 0, b
	}
	if b[0] == areaVersion {
		_, n := binary.Uvarint(b[1:])
		if n <= 0 {
			return 0, nil
		}
		b = b[n:]
	}
	born, n := binary.Uvarint(b[1:])
	if n <= 0 {
		return 0, nil
	}
	return born, b[1+n:]
}

// oldArea returns the area whose history an old row is.
func oldArea(row []byte) dfs.Ino {
	if len(row) == 0 || row[0] != areaVersion {
		return 0
	}
	area, _ := binary.Uvarint(row[1:])
	return dfs.Ino(area)
}

// withArea makes an old row that has its area.
func withArea(area dfs.Ino, born uint64, plain []byte) []byte {
	b := binary.AppendUvarint(append(make([]byte, 0, 12+len(plain)), areaVersion), uint64(area))
	return append(binary.AppendUvarint(b, born), plain...)
}

// reborn returns an old row with another born.
func reborn(old []byte, born uint64) []byte {
	_, plain := cutBorn(old)
	if old[0] == areaVersion {
		return withArea(oldArea(old), born, plain)
	}
	return withBorn(nil, born, plain)
}

// withBorn is the opposite of cutBorn.
func withBorn(b []byte, born uint64, plain []byte) []byte {
	if born != 0 {
		b = binary.AppendUvarint(append(b, bornVersion), born)
	}
	return append(b, plain...)
}

// decodeKept is decode for a row that may have born.
func decodeKept(what string, b []byte) decoder {
	_, plain := cutBorn(b)
	return decode(what, plain)
}

// oldKey returns the key of an old row. A zero ends the name of an xattr, so that old rows have the order of their keys.
func oldKey(k []byte, last uint64) []byte {
	b := append(append(make([]byte, 0, len(k)+10), kindOld), k...)
	if k[0] == kindXattr {
		b = append(b, 0)
	}
	return binary.BigEndian.AppendUint64(b, last)
}

// cutOldKey is the opposite of oldKey.
func cutOldKey(old []byte) (k []byte, last uint64, ok bool) {
	if len(old) < 1+9+8 || old[0] != kindOld || !keptKind(old[1]) {
		return nil, 0, false
	}
	k, last = old[1:len(old)-8], binary.BigEndian.Uint64(old[len(old)-8:])
	switch k[0] {
	case kindXattr:
		return k[:len(k)-1], last, len(k) > 10
	case kindInode:
		return k, last, len(k) == 9
	}
	return k, last, len(k) == 17
}

// oldBound returns the bound of old rows for a bound of keys.
func oldBound(k []byte) []byte { return append([]byte{kindOld}, k...) }

// indexKey returns the key of an old row in its index.
func indexKey(k []byte, last uint64, row []byte) []byte {
	if oldArea(row) != 0 {
		return append(key1(kindAreaIndex, last), k...)
	}
	return append(key1(kindOldIndex, last), k...)
}

// keeper is the table of a command while there are snapshots. Operations do not know of it, so none can forget to keep a row.
type keeper struct {
	Table
	tx       *tx
	nameless map[[9]byte]*inode // by the first bytes of the keys of their rows
	last     *inode             // that areaOf has found
	value    []byte
}

// prefixes returns the first bytes of the keys of an inode's rows, without its entries.
func (in *inode) prefixes() [3][9]byte {
	return [...][9]byte{[9]byte(key1(kindInode, uint64(in.Ino))), [9]byte(key1(kindXattr, uint64(in.Ino))), [9]byte(key1(kindExtent, in.bodyOf()))}
}

// noteNameless makes the keeper ignore the snapshots that came after an inode lost its name. The keeper may be nil.
func (kp *keeper) noteNameless(in *inode) {
	if kp == nil || in.Nlink > 0 {
		return
	}
	if kp.nameless == nil {
		kp.nameless = map[[9]byte]*inode{}
	}
	for _, p := range in.prefixes() {
		kp.nameless[p] = in
	}
}

// noteNamed undoes noteNameless for an inode that gets a name. The keeper may be nil.
func (kp *keeper) noteNamed(in *inode) {
	if in.lastIn = 0; kp != nil {
		for _, p := range in.prefixes() {
			delete(kp.nameless, p)
		}
	}
}

// Set implements Table.
func (kp *keeper) Set(k, v []byte) error {
	if !keptKind(k[0]) {
		return kp.Table.Set(k, v)
	}
	born, err := kp.keepOld(k)
	if err != nil {
		return err
	}
	return kp.put(k, born, v)
}

// Delete implements Table.
func (kp *keeper) Delete(k []byte) error {
	if keptKind(k[0]) {
		if _, err := kp.keepOld(k); err != nil {
			return err
		}
	}
	return kp.Table.Delete(k)
}

// replace is Set for a change that the snapshots with this row get too.
func (kp *keeper) replace(k, v []byte) error {
	old, err := kp.Get(k)
	if err != nil {
		return err
	}
	born, _ := cutBorn(old)
	return kp.put(k, born, v)
}

// put writes a row, and keeps nothing.
func (kp *keeper) put(k []byte, born uint64, plain []byte) error {
	kp.value = withBorn(kp.value[:0], born, plain)
	return kp.Table.Set(k, kp.value)
}

// ownsRow reports whether a key is of one of the inode's rows.
func (in *inode) ownsRow(k []byte) bool {
	if k[0] == kindExtent {
		return in.bodyOf() == number(k, 0)
	}
	return uint64(in.Ino) == number(k, 0)
}

// areaOf returns the area of a row. The command has nearly always read its inode.
func (kp *keeper) areaOf(k []byte) (dfs.Ino, error) {
	tx, ino := kp.tx, dfs.Ino(number(k, 0))
	if tx.memo.level < areaLevel && tx.memo.rules&RuleAreaHistory == 0 {
		return 0, nil
	}
	for _, in := range [...]*inode{kp.nameless[[9]byte(k)], kp.last, tx.byIno[ino]} {
		if in != nil && in.ownsRow(k) {
			return in.Area, nil
		}
	}
	if i := slices.IndexFunc(tx.inodes, func(in *inode) bool { return in.ownsRow(k) }); i >= 0 {
		kp.last = tx.inodes[i]
		return kp.last.Area, nil
	}
	area, _, err := tx.v.areaOf(ino)
	return area, err
}

// newestHolder returns the area of a row that is about to change, and the newest snapshot that may have it.
func (kp *keeper) newestHolder(k []byte) (area dfs.Ino, newest uint64, err error) {
	tx := kp.tx
	area, err = kp.areaOf(k)
	if in := kp.nameless[[9]byte(k)]; in != nil {
		newest = in.lastIn
	} else if newest = anySnapshot; err == nil {
		err = tx.noteChange(area)
	}
	if err == nil {
		newest, err = tx.memo.holder(tx.v, area, newest)
	}
	return area, newest, err
}

// keepOld keeps the present row aside if a snapshot has it. It returns the born of the next row.
func (kp *keeper) keepOld(k []byte) (uint64, error) {
	tx := kp.tx
	area, newest, err := kp.newestHolder(k)
	if err != nil {
		return 0, err
	}
	row, err := kp.Get(k)
	born, plain := cutBorn(row)
	switch {
	case err != nil || row == nil || born >= newest:
		return max(born, newest), err
	case area != 0 || k[0] == kindExtent && tx.memo.level >= areaLevel:
		return newest, tx.putOld(k, newest, withArea(area, born, plain))
	}
	return newest, tx.putOld(k, newest, bytes.Clone(row))
}

// putOld adds an old row.
func (tx *tx) putOld(k []byte, last uint64, row []byte) error {
	born, _ := cutBorn(row)
	return errors.Join(tx.t.Set(oldKey(k, last), row), tx.t.Set(indexKey(k, last, row), encodeNumber(nil, born)), tx.liveOld(k, row, 1))
}

// dropOld removes an old row.
func (tx *tx) dropOld(k []byte, last uint64) error {
	old := oldKey(k, last)
	row, err := tx.t.Get(old)
	index := indexKey(k, last, row)
	if err == nil {
		err = tx.liveOld(k, row, -1)
	}
	if err != nil {
		return err
	}
	return errors.Join(tx.t.Delete(old), tx.t.Delete(index))
}

// liveOld adds an old extent to the live bytes of its chunk and to the history of its area, or takes it off.
func (tx *tx) liveOld(k, row []byte, sign int64) error {
	if k[0] != kindExtent {
		return nil
	}
	e, err := decodeExtent(number(k, 1), row)
	if err != nil {
		return err
	}
	if row[0] == areaVersion {
		tx.countOld(oldArea(row), sign*int64(e.Len))
	}
	return tx.live(e.Chunk, sign*int64(e.Len))
}

var errOldKey = errors.New("meta: an old row has an impossible key")

// eachOld calls fn for the old rows with keys in [lo, hi), until it returns false or an error.
func eachOld(r Reader, lo, hi []byte, fn func(k []byte, born, last uint64, row []byte) (bool, error)) error {
	return r.Scan(oldBound(lo), oldBound(hi), func(old, row []byte) (bool, error) {
		k, last, ok := cutOldKey(old)
		if !ok {
			return false, errOldKey
		}
		born, _ := cutBorn(row)
		return fn(k, born, last, row)
	})
}

// EachOldExtent is EachExtent for the extents that only snapshots have.
func (v View) EachOldExtent(fn func(ino dfs.Ino, e dfs.Extent) error) error {
	return eachOld(v.r, key0(kindExtent), key0(kindExtent+1), func(k []byte, _, _ uint64, row []byte) (bool, error) {
		return true, eachRecord(k, row, fn)
	})
}
