package data

import (
	"slices"

	"dfs"
	appender "dfs/client/append"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// movedMax is how many extents one Commit moves.
const movedMax = 256

// MoveCuts returns after how many bytes of a batch its parts end, so that none moves more than movedMax extents.
func MoveCuts(b *appender.Batch) (cuts []uint64) {
	bytes, moved := uint64(0), 0
	for i := range b.Files {
		f := &b.Files[i]
		if !f.Move {
			bytes += bytesOf(f.Extents)
		}
		for _, e := range f.Was {
			if moved++; moved > movedMax {
				cuts, moved = append(cuts, bytes), 1
			}
			bytes += uint64(e.Len)
		}
	}
	return cuts
}

func bytesOf(list []dfs.Extent) (n uint64) {
	for _, e := range list {
		n += uint64(e.Len)
	}
	return n
}

// Divide returns batches that together do what b does. Each but the last ends after so many bytes of b's extents as cuts says.
func Divide(b *appender.Batch, cuts []uint64) (parts []*appender.Batch) {
	files, at := slices.Clone(b.Files), uint64(0)
	for _, cut := range cuts {
		part := &appender.Batch{Session: b.Session}
		for at < cut && len(files) > 0 {
			f, head := &files[0], files[0]
			head.Extents, f.Extents = cutExtents(f.Extents, cut-at)
			head.Was, f.Was = cutExtents(f.Was, cut-at)
			at += bytesOf(head.Extents)
			if len(f.Extents) == 0 {
				files = files[1:]
			} else {
				// If the client dies now, the leader replays the file's pieces from the first one on.
				head.Seq, head.SizeMin = head.Prev, 0
			}
			part.Files = append(part.Files, head)
		}
		if len(part.Files) > 0 {
			parts = append(parts, part)
		}
	}
	if len(files) > 0 || len(parts) == 0 {
		parts = append(parts, &appender.Batch{Session: b.Session, Files: files})
	}
	// The first part makes the records known. Only the last may seal a chunk, or the leader could free it.
	parts[0].Chunks = slices.Clone(b.Chunks)
	for i := range parts[0].Chunks {
		parts[0].Chunks[i].Sealed = false
	}
	parts[len(parts)-1].Chunks = b.Chunks
	return parts
}

// cutExtents cuts a list after n bytes.
func cutExtents(list []dfs.Extent, n uint64) (head, rest []dfs.Extent) {
	for i, e := range list {
		switch {
		case n == 0:
			return list[:i], list[i:]
		case n < uint64(e.Len):
			return append(list[:i:i], clip(e, e.Off, e.Off+n)), slices.Concat([]dfs.Extent{clip(e, e.Off+n, e.End())}, list[i+1:])
		}
		n -= uint64(e.Len)
	}
	return list, nil
}

// CommitToProto returns a batch as the leader takes it.
func CommitToProto(b *appender.Batch) *metapb.Commit {
	c := &metapb.Commit{Files: make([]*metapb.FileCommit, len(b.Files)), Chunks: make([]*metapb.ChunkCommit, len(b.Chunks))}
	for i := range b.Files {
		f := &b.Files[i]
		c.Files[i] = &metapb.FileCommit{
			Ino: uint64(f.Ino), Extents: rpc.ExtentsToProto(f.Extents), SizeMin: f.SizeMin,
			KillSuid: f.KillSuid, Seq: f.Seq, Move: f.Move, Was: rpc.ExtentsToProto(f.Was),
		}
		if f.Mtime != (dfs.Time{}) {
			c.Files[i].Mtime = rpc.TimeToProto(f.Mtime)
		}
		if f.Ctime != (dfs.Time{}) {
			c.Files[i].Ctime = rpc.TimeToProto(f.Ctime)
		}
	}
	for i := range b.Chunks {
		ch := &b.Chunks[i]
		p := &metapb.ChunkCommit{Chunk: uint64(ch.Chunk), Committed: ch.Committed, Sealed: ch.Sealed, Servers: make([]uint64, len(ch.Servers))}
		for k, id := range ch.Servers {
			p.Servers[k] = uint64(id)
		}
		c.Chunks[i] = p
	}
	return c
}
