package query

import (
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// This file decides which bytes of a file are worth rewriting as one extent. It looks at one window at a time. Each piece
// that goes pays for some bytes, so the work grows with the writes of programs, and ends when they do.

// WindowBytes is the size of a window: an aligned range of a file that fits in one record.
const WindowBytes = dfs.RecordBytes

// SmallPiece is the length from which an extent is large enough. Each piece that goes pays for rewriting so many bytes.
const SmallPiece = 64 << 10

// Bounds of rewriting.
const (
	piecesLeast = 4         // of a run that is worth it
	heldPays    = 8 << 10   // bytes that a piece pays for while snapshots hold a copy of the window
	ownRecord   = 256 << 10 // a client writes so many bytes as a record of their own
	windowRows  = 128 << 10 // that one look reads
)

// joinedRows is how many rows JoinedExtents reads to fill its list.
const joinedRows = 2048

// JoinedExtents is Extents, with rows joined that continue each other in one record. A rewrite leaves such rows while a state of
// level 7 has snapshots.
func JoinedExtents(v meta.View, ino dfs.Ino, off uint64, limit int) (list []dfs.Extent, more bool, err error) {
	list, more, err = v.Extents(ino, off, limit)
	rows := len(list)
	for list = meta.Joined(list); err == nil && more && len(list) > 0 && len(list) <= limit/2 && rows < joinedRows; list = meta.Joined(list) {
		var next []dfs.Extent
		next, more, err = v.Extents(ino, list[len(list)-1].End(), limit-len(list))
		list, rows = append(list, next...), rows+len(next)
	}
	return list, more, err
}

// ScatteredRuns returns those runs of a list that are worth rewriting, unless snapshots hold too much. A run is extents of one layout without
// a hole between them.
func ScatteredRuns(list []dfs.Extent) [][]dfs.Extent {
	return paidRuns(list, SmallPiece, meta.ExtentBytesMax+1)
}

// paidRuns returns the runs in which each piece but the first pays for some bytes. It leaves out extents from a length on.
func paidRuns(list []dfs.Extent, pays uint64, large uint32) (runs [][]dfs.Extent) {
	for len(list) > 0 {
		n, pieces := 1, uint64(1)
		for ; n < len(list) && max(list[n-1].Len, list[n].Len) < large; n++ {
			if list[n-1].End() != list[n].Off || list[n-1].Chunk.Layout() != list[n].Chunk.Layout() {
				break
			}
			if !meta.Joins(list[n-1], list[n]) {
				pieces++
			}
		}
		if pieces >= piecesLeast && (pieces-1)*pays >= list[n-1].End()-list[0].Off {
			runs = append(runs, list[:n])
		}
		list = list[n:]
	}
	return runs
}

// Scattered returns the runs in a window of a file that are worth rewriting. A file without a name has none.
//
// An old row keeps its whole record on the disks. So a rewrite under snapshots can leave a copy of the window behind. While
// there is one, only very small pieces pay for the next.
func Scattered(v meta.View, ino dfs.Ino, window uint64) (runs [][]dfs.FileExtent, err error) {
	in, err := v.InodeRow(ino)
	if err != nil || in == nil || in.Nlink == 0 {
		return nil, err
	}
	off := window * WindowBytes
	list, _, err := v.ExtentsIn(in, off, off+WindowBytes, windowRows)
	if err != nil {
		return nil, err
	}
	for i, e := range list {
		list[i] = meta.Head(meta.Tail(e, max(e.Off, off)), min(e.End(), off+WindowBytes))
	}
	found := ScatteredRuns(list)
	if len(found) == 0 {
		return nil, nil
	}
	held, err := heldCopy(v, in, off, list)
	if held {
		found = paidRuns(list, heldPays, SmallPiece)
	}
	for _, run := range found {
		out := make([]dfs.FileExtent, len(run))
		for i, e := range run {
			out[i] = dfs.FileExtent{Ino: ino, Extent: e, Area: in.Area}
		}
		runs = append(runs, out)
	}
	return runs, err
}

// heldCopy reports whether snapshots may hold an earlier copy of the window at off, which has the extents now. A copy is
// a record with a large part of the window that no extent uses any more. Small runs share records, so each old row counts there.
func heldCopy(v meta.View, in *row.Inode, off uint64, now []dfs.Extent) (held bool, err error) {
	small := slices.ContainsFunc(ScatteredRuns(now), func(run []dfs.Extent) bool { return run[len(run)-1].End()-run[0].Off < ownRecord })
	type record struct {
		chunk dfs.ChunkID
		off   uint32
	}
	used := map[record]bool{}
	for _, e := range now {
		used[record{e.Chunk, e.Record}] = true
	}
	err = meta.EachOld(v.Rows, row.Key2(row.KindExtent, in.BodyOf(), off), row.Key2(row.KindExtent, in.BodyOf(), off+WindowBytes), func(k []byte, _, _ uint64, stored []byte) (bool, error) {
		e, err := row.DecodeExtent(row.Number(k, 1), stored)
		inside := e.Off >= off+uint64(e.Start) && e.Off-uint64(e.Start)+uint64(e.RecordLen) <= off+WindowBytes
		held = small || inside && e.RecordLen >= ownRecord && !used[record{e.Chunk, e.Record}]
		return !held, err
	})
	return held, err
}
