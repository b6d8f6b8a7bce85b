package meta

import (
	"bytes"
	"cmp"
	"errors"
	"iter"

	"dfs"
)

// A series is a row of an extent that goes on behind the end of its record, in the next full records of its chunk. So a
// file that was written in order has one row for each chunk. Only rows are series: clients send and get one extent
// for each record.

// SeriesRecords is how many records' worth of bytes a series has at most.
const SeriesRecords = 64

// seriesBytes is the length of the longest row.
const seriesBytes = SeriesRecords * dfs.RecordBytes

// IsSeries reports whether a row has bytes of several records.
func IsSeries(e dfs.Extent) bool {
	return e.RecordLen == dfs.RecordBytes && e.Start < e.RecordLen && e.Len > e.RecordLen-e.Start && e.Len <= seriesBytes
}

// Records returns the extents of a row, one for each record.
func Records(row dfs.Extent) iter.Seq[dfs.Extent] {
	return func(yield func(dfs.Extent) bool) {
		e := row
		for IsSeries(e) {
			next := e.Off + uint64(e.RecordLen-e.Start)
			if !yield(head(e, next)) {
				return
			}
			e = tail(e, next)
		}
		yield(e)
	}
}

// eachRecord calls fn for the extents of an encoded row, until fn fails.
func eachRecord(k, row []byte, fn func(body dfs.Ino, e dfs.Extent) error) error {
	whole, err := decodeExtent(number(k, 1), row)
	if err != nil {
		return err
	}
	for e := range Records(whole) {
		if err := fn(dfs.Ino(number(k, 0)), e); err != nil {
			return err
		}
	}
	return nil
}

// fullRecordSpace returns the distance of two full records in a fragment's file.
func fullRecordSpace(id dfs.ChunkID) uint32 {
	return uint32(dfs.RecordSpace(id.Layout().FragmentLen(dfs.RecordBytes)))
}

// seriesWith returns the row before e, made longer by e. ok is false unless e is the next full record of that row.
func (tx *tx) seriesWith(in *inode, e dfs.Extent) (series dfs.Extent, ok bool, err error) {
	if tx.memo.level < ScaleLevel || e.Off == 0 || e.RecordLen != dfs.RecordBytes || e.Start != 0 || e.Len < e.RecordLen {
		return e, false, nil
	}
	series, err = tx.v.extentBefore(in, e.Off)
	if err != nil || series.End() != e.Off {
		return e, false, err
	}
	series.Len += e.Len
	return series, IsSeries(series) && tail(series, e.Off) == e, nil
}

// extend returns the row to write for a new extent. A row that a snapshot has does not grow: all of it would become history.
func (tx *tx) extend(in *inode, e dfs.Extent) (dfs.Extent, error) {
	series, ok, err := tx.seriesWith(in, e)
	if !ok {
		return e, err
	}
	if tx.keeper != nil {
		born, err := tx.bornOfExtent(in, series.Off)
		_, newest, holderErr := tx.keeper.newestHolder(key2(kindExtent, in.bodyOf(), series.Off))
		if err = cmp.Or(err, holderErr); err != nil || born < newest {
			return e, err
		}
	}
	tx.memo.joined.note(in.bodyOf(), series.Off)
	return series, nil
}

// extendInPlace joins the row of a moved extent to the row before it, if the same snapshots have both.
func (tx *tx) extendInPlace(in *inode, e dfs.Extent) error {
	series, ok, err := tx.seriesWith(in, e)
	if !ok {
		return err
	}
	born, err := tx.bornOfExtent(in, series.Off)
	own, ownErr := tx.bornOfExtent(in, e.Off)
	if err = cmp.Or(err, ownErr); err != nil || born != own {
		return err
	}
	err = tx.keeper.put(tx.extentKey(in, series.Off), born, encodeExtent(tx.value[:0], series))
	return errors.Join(err, tx.plain().Delete(tx.extentKey(in, e.Off)))
}

func (tx *tx) bornOfExtent(in *inode, off uint64) (uint64, error) {
	row, err := tx.t.Get(tx.extentKey(in, off))
	born, _ := cutBorn(row)
	return born, err
}

// divide gives each record of a series a row of its own, for the same snapshots. last is that of an old row, or 0.
func (tx *tx) divide(row keyed, last uint64) error {
	born, _ := cutBorn(row.row)
	return eachRecord(row.k, row.row, func(body dfs.Ino, e dfs.Extent) error {
		k := key2(kindExtent, uint64(body), e.Off)
		if last == 0 {
			return tx.setInPlace(k, row.row, e)
		}
		err := tx.setInPlace(oldKey(k, last), row.row, e)
		if bytes.Equal(k, row.k) {
			return err
		}
		return errors.Join(err, tx.t.Set(indexKey(k, last, row.row), encodeNumber(nil, born)))
	})
}
