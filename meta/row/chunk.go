package row

import (
	"encoding/binary"
	"errors"
	"fmt"

	"dfs"
)

// PresentNow returns which fragments are there by the present home. A position that got another server since lacks
// the chunk.
func (c *ChunkState) PresentNow(home []Position) uint32 {
	mask := c.Present
	for i, p := range home {
		if p.Since > c.Epoch {
			mask &^= 1 << i
		}
	}
	return mask
}

// EncodeExtent appends a row of KindExtent to b.
func EncodeExtent(b []byte, e dfs.Extent) []byte {
	b = append(b, Version)
	b = binary.AppendUvarint(b, uint64(e.Len))
	b = binary.BigEndian.AppendUint64(b, uint64(e.Chunk))
	b = binary.AppendUvarint(b, uint64(e.Record))
	b = binary.AppendUvarint(b, uint64(e.RecordLen))
	return binary.AppendUvarint(b, uint64(e.Start))
}

// DecodeExtent reads a row of KindExtent.
func DecodeExtent(off uint64, b []byte) (dfs.Extent, error) {
	d := decodeKept("extent", b)
	e := dfs.Extent{
		Off: off, Len: d.Uvarint32(), Chunk: dfs.ChunkID(d.Fixed64()),
		Record: d.Uvarint32(), RecordLen: d.Uvarint32(), Start: d.Uvarint32(),
	}
	if d.Err == nil && (e.Len == 0 || e.End() < e.Off || uint64(e.Start)+uint64(e.Len) > uint64(e.RecordLen) && !IsSeries(e)) {
		d.Fail(errors.New("impossible extent"))
	}
	return e, d.Done()
}

// ChunkState is the row of a chunk.
type ChunkState struct {
	Owner     dfs.SessionID
	Present   uint32    // bit i: position i had the fragment, at epoch
	Epoch     dfs.Epoch // of the map when present was determined
	Committed uint32
	Live      uint64
	Sealed    bool
	Shared    bool // several extents may name the same bytes

	LiveBefore uint64 // live, when the row was read

	Dirty     bool
	IsNew     bool   // it has no row yet
	Droppable bool   // has its row of KindDroppable
	Unsealed  bool   // has its row of KindUnsealed
	Before    uint32 // committed, when the row was read
}

// Encode appends the stored value to b.
func (c *ChunkState) Encode(b []byte) []byte {
	var flags byte
	if c.Sealed {
		flags = 1
	}
	if c.Shared {
		flags |= 2
	}
	b = append(b, Version, flags)
	b = binary.AppendUvarint(b, uint64(c.Owner))
	b = binary.AppendUvarint(b, uint64(c.Present))
	b = binary.AppendUvarint(b, uint64(c.Epoch))
	b = binary.AppendUvarint(b, uint64(c.Committed))
	return binary.AppendUvarint(b, c.Live)
}

// DecodeChunk reads a row of KindChunk.
func DecodeChunk(b []byte) (*ChunkState, error) {
	d := Decode("chunk", b)
	flags := d.Byte()
	if flags > 3 {
		d.Fail(fmt.Errorf("unknown flags %#x", flags))
	}
	c := &ChunkState{
		Sealed: flags&1 != 0, Shared: flags&2 != 0, Owner: dfs.SessionID(d.Uvarint()), Present: d.Uvarint32(),
		Epoch: dfs.Epoch(d.Uvarint()), Committed: d.Uvarint32(), Live: d.Uvarint(),
	}
	c.Before, c.LiveBefore = c.Committed, c.Live
	c.Droppable = c.Sealed && c.Live == 0
	c.Unsealed = !c.Sealed
	return c, d.Done()
}

// A series is a row of an extent that goes on behind the end of its record, in the next full records of its chunk. So a
// file that was written in order has one row for each chunk. Only rows are series: clients send and get one extent
// for each record.

// SeriesRecords is how many records' worth of bytes a series has at most.
const SeriesRecords = 64

// SeriesBytes is the length of the longest row.
const SeriesBytes = SeriesRecords * dfs.RecordBytes

// IsSeries reports whether a row has bytes of several records.
func IsSeries(e dfs.Extent) bool {
	return e.RecordLen == dfs.RecordBytes && e.Start < e.RecordLen && e.Len > e.RecordLen-e.Start && e.Len <= SeriesBytes
}

// Chunk is the record of one chunk.
type Chunk struct {
	ID        dfs.ChunkID
	Present   uint32 // bit i: the fragment of position i is on the server that has the position now
	Committed uint32 // bytes of each fragment file
	Live      uint64 // bytes that extents refer to
	Sealed    bool
	Shared    bool          // Live may count bytes more than once
	Owner     dfs.SessionID // the session that writes it, or has written it
}

// Exported returns the chunk's record, with the fragments that are on the servers of its home.
func (c *ChunkState) Exported(id dfs.ChunkID, home []Position) Chunk {
	return Chunk{ID: id, Present: c.PresentNow(home), Committed: c.Committed, Live: c.Live, Sealed: c.Sealed, Shared: c.Shared, Owner: c.Owner}
}
