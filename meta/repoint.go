package meta

import (
	"bytes"
	"cmp"
	"errors"

	"dfs"
)

// ExactLevel is the level from which an old extent has only the bytes that were replaced, and can move.
const ExactLevel = 9

// ExtentRow is a present or an old row of an extent. It may be a series.
type ExtentRow struct {
	Body dfs.Ino // the number under which its file keeps extents
	Last uint64  // of an old row; 0: the present one
	dfs.Extent
}

// EachExtentRow calls fn for all old extents, and then for all present ones, until fn fails.
func (v View) EachExtentRow(fn func(ExtentRow) error) error {
	return v.eachExtentRow(key0(kindExtent), key0(kindExtent+1), fn)
}

// EachRowOfBody is EachExtentRow for one body.
func (v View) EachRowOfBody(body dfs.Ino, fn func(ExtentRow) error) error {
	return v.eachExtentRow(key1(kindExtent, uint64(body)), after(kindExtent, uint64(body)), fn)
}

// BodyOf returns the number under which a file keeps its extents; 0 if the file is gone.
func (v View) BodyOf(ino dfs.Ino) (dfs.Ino, error) {
	in, err := v.inode(ino)
	if err != nil || in == nil {
		return 0, err
	}
	return dfs.Ino(in.bodyOf()), nil
}

func (v View) eachExtentRow(lo, hi []byte, fn func(ExtentRow) error) error {
	err := eachOld(v.r, lo, hi, func(k []byte, _, last uint64, row []byte) (bool, error) {
		e, err := decodeExtent(number(k, 1), row)
		if err != nil {
			return false, err
		}
		return true, fn(ExtentRow{dfs.Ino(number(k, 0)), last, e})
	})
	if err != nil {
		return err
	}
	return v.r.Scan(lo, hi, func(k, row []byte) (bool, error) {
		e, err := decodeExtent(number(k, 1), row)
		if err != nil {
			return false, err
		}
		return true, fn(ExtentRow{dfs.Ino(number(k, 0)), 0, e})
	})
}

// AreaOfBody returns the area of the file with a body, also of one that only snapshots have. No row leads from a body
// to a file that has shed extents, so known is false for those.
func (v View) AreaOfBody(body dfs.Ino) (area dfs.Ino, known bool, err error) {
	f, err := v.latest(body)
	if err != nil || f.inode == nil {
		return 0, false, err
	}
	return f.Area, f.body == 0, nil
}

// Repoint gives rows of extents the place of a copy of their bytes. A file without a name holds the copies meanwhile. Rows
// that shared bytes can get the same copy. Repoint skips a row that has other bytes by now, and a copy that is missing.
// It only divides a series, so that later entries can name its records.
type Repoint struct {
	Holder dfs.Ino
	Rows   []Repointed
	Shared bool // several rows get the same bytes of the holder
}

// Repointed is a row as the leader has found it, and the offset of its copy in the holder.
type Repointed struct {
	ExtentRow
	At uint64
}

// Bounds of a Repoint.
const (
	RepointMax   = 256  // rows that it names
	repointParts = 4096 // rows that it reads, when programs have divided those that it names
)

func (o *Repoint) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil || len(o.Rows) > RepointMax {
		return Reply{}, cmp.Or(err, error(dfs.EINVAL))
	}
	holder, err := tx.stale(o.Holder)
	if err != nil {
		return Reply{}, err
	}
	left := repointParts
	for _, r := range o.Rows {
		if IsSeries(r.Extent) {
			rows, err := tx.v.rowsOf(r.ExtentRow, min(left, SeriesRecords))
			left -= len(rows)
			for _, row := range rows {
				err = cmp.Or(err, tx.divide(row, r.Last))
			}
			if err != nil {
				return Reply{}, err
			}
			continue
		}
		copies, err := tx.v.overlapping(holder, r.At, r.At+uint64(r.Len))
		if err != nil {
			return Reply{}, err
		}
		if copies = partsOf(copies, r.At, r.At+uint64(r.Len)); len(copies) != 1 {
			continue
		}
		rows, err := tx.v.rowsOf(r.ExtentRow, left)
		left -= len(rows)
		copies[0].Off = r.Off
		for _, row := range rows {
			err = cmp.Or(err, tx.repoint(row, r.ExtentRow, copies[0], o.Shared))
		}
		if err == nil && o.Shared && r.Last == 0 && r.Off > 0 && tx.memo.level >= TrustLevel { // the row before has moved already
			err = tx.joinInPlace(&inode{body: r.Body}, r.Off-1, r.Off+1)
		}
		if err != nil {
			return Reply{}, err
		}
	}
	return Reply{}, nil
}

// rowsOf reads an old row, or the present rows that begin in the range of r: the first one, and up to limit.
func (v View) rowsOf(r ExtentRow, limit int) (rows []keyed, err error) {
	k := key2(kindExtent, uint64(r.Body), r.Off)
	if r.Last != 0 {
		row, err := v.r.Get(oldKey(k, r.Last))
		if row != nil {
			rows = append(rows, keyed{k, bytes.Clone(row)})
		}
		return rows, err
	}
	err = v.r.Scan(k, key2(kindExtent, uint64(r.Body), r.End()), func(k, row []byte) (bool, error) {
		rows = append(rows, keyed{bytes.Clone(k), bytes.Clone(row)})
		return len(rows) < limit, nil
	})
	return rows, err
}

// repoint gives a row its part of a copy, if the row has only bytes of was.
func (tx *tx) repoint(row keyed, was ExtentRow, to dfs.Extent, shared bool) error {
	e, err := decodeExtent(number(row.k, 1), row.row)
	if err != nil || e.End() > was.End() || e != head(tail(was.Extent, e.Off), e.End()) {
		return err
	}
	if was.Last != 0 {
		row.k = oldKey(row.k, was.Last)
	}
	err = errors.Join(tx.setInPlace(row.k, row.row, head(tail(to, e.Off), e.End())), tx.live(e.Chunk, -int64(e.Len)), tx.live(to.Chunk, int64(e.Len)))
	if err == nil && shared {
		tx.chunks[to.Chunk].shared = true
	}
	return err
}

// setInPlace writes an extent for the same snapshots that have another row.
func (tx *tx) setInPlace(k, other []byte, e dfs.Extent) error {
	_, plain := cutBorn(other)
	return tx.plain().Set(k, encodeExtent(append(tx.value[:0], other[:len(other)-len(plain)]...), e))
}

// splitKept divides the first and the last of the rows that overlap [off, end), if a snapshot has them. Else one
// overwritten page would make a whole extent old. It clips the list to match.
func (tx *tx) splitKept(in *inode, rows []dfs.Extent, off, end uint64) error {
	if tx.keeper == nil || tx.memo.level < ExactLevel {
		return nil
	}
	for i, e := range rows {
		if e.Off >= off && e.End() <= end {
			continue
		}
		row, err := tx.t.Get(tx.extentKey(in, e.Off))
		if born, _ := cutBorn(row); err != nil {
			return err
		} else if born >= tx.memo.newest() {
			continue
		}
		row = bytes.Clone(row)
		from, to := max(e.Off, off), min(e.End(), end)
		rows[i] = head(tail(e, from), to)
		for _, part := range [...]dfs.Extent{head(e, from), rows[i], tail(e, to)} {
			if part.Len > 0 {
				err = cmp.Or(err, tx.setInPlace(tx.extentKey(in, part.Off), row, part))
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// joinInPlace joins those rows in [off, end) that continue each other, and that the same snapshots have.
func (tx *tx) joinInPlace(in *inode, off, end uint64) error {
	rows, err := tx.v.overlapping(in, off, end)
	var run dfs.Extent
	var runBorn uint64
	for i := 0; err == nil && i < len(rows); i++ {
		var row []byte
		if row, err = tx.t.Get(tx.extentKey(in, rows[i].Off)); err != nil {
			break
		}
		born, _ := cutBorn(row)
		if born != runBorn || !joins(run, rows[i]) {
			run, runBorn = rows[i], born
			continue
		}
		run.Len += rows[i].Len
		err = errors.Join(tx.setInPlace(tx.extentKey(in, run.Off), row, run), tx.plain().Delete(tx.extentKey(in, rows[i].Off)))
	}
	return err
}

// noteShared marks a chunk whose live bytes have grown without a write. Some of them count more than once from then on.
func (tx *tx) noteShared(c *chunk) {
	switch tx.c.Op.(type) {
	case *Commit, *Replay, *Repoint, *Fill, *Publish:
	default:
		c.shared = c.shared || tx.memo.level >= ExactLevel && c.live > c.liveBefore
	}
}
