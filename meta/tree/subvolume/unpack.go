package subvolume

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/data/repair"
	"dfs/meta/query"
	"dfs/meta/row"
)

// Bounds of unpacking.
const (
	filesAtOnce = 4096    // whose extents it reads together
	partsMax    = 1 << 17 // extents that it keeps, in the hope to find the rest of their records
)

// Unpack writes those bytes again that share a record with files outside. A record has bytes of one subvolume only from
// then on.
func (k *Keeper) Unpack(folder dfs.Ino) error { return k.unpackFolder(k.ctx, folder) }

func (k *Keeper) unpackFolder(ctx context.Context, folder dfs.Ino) error {
	return k.unpack(ctx, func(v meta.View, fn func(*row.Inode) error) error { return query.EachFileOfSubvolume(v, folder, fn) })
}

// UnpackFiles is Unpack for some files that have just entered one subvolume.
func (k *Keeper) UnpackFiles(files []*dfs.Attr) error {
	return k.unpack(k.ctx, func(v meta.View, fn func(*row.Inode) error) error {
		for _, f := range files {
			in, err := v.InodeRow(f.Ino)
			if in != nil {
				err = fn(in)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// fileList calls a function for some files of one subvolume, until it fails.
type fileList func(meta.View, func(*row.Inode) error) error

// unpacking is one run of Unpack.
type unpacking struct {
	k      *Keeper
	files  fileList
	mover  repair.Mover // nil until there are bytes to read or write
	padded repair.Padded
}

func (k *Keeper) unpack(ctx context.Context, files fileList) error {
	u, known := &unpacking{k: k, files: files, padded: repair.Padded{}}, repair.SharedChunks{} // only chunks of which the files have parts of records
	err := u.copyEach(ctx, func(v meta.View, e dfs.Extent) (bool, error) {
		shared, err := known.Has(v, e.Chunk)
		return !shared, err
	})
	maps.DeleteFunc(known, func(_ dfs.ChunkID, shared bool) bool { return !shared })
	for chunks := slices.Sorted(maps.Keys(known)); err == nil && len(chunks) > 0; {
		chunks, err = u.moveShared(ctx, chunks)
	}
	if errors.Is(err, dfs.ENOSPC) {
		err = errNoSpace
	}
	if u.mover != nil {
		err = errors.Join(err, u.mover.Close())
	}
	return err
}

func (u *unpacking) write(fn func(repair.Mover) error) error {
	if u.mover == nil {
		mover, err := u.k.term.OpenMover(u.k.ctx)
		if err != nil {
			return err
		}
		u.mover = mover
	}
	return fn(u.mover)
}

// copyEach gives each wanted extent a copy of its own, unless the files have all of its record between them. The files of a
// folder were mostly written together, so few records are left.
func (u *unpacking) copyEach(ctx context.Context, wanted func(meta.View, dfs.Extent) (bool, error)) error {
	return u.k.node.Frozen(func(v meta.View) error {
		var parts []dfs.FileExtent
		// settle copies what is left of the parts, unless that is so little that it can wait for the rest of its records.
		settle := func(waiting int) (err error) {
			if parts, err = u.mixed(ctx, parts); err != nil || len(parts) <= waiting {
				return err
			}
			list := parts
			parts = nil
			return u.copyParts(ctx, v, list, wanted)
		}
		err := u.eachRow(v, func(in *row.Inode, r meta.ExtentRow) error {
			for e := range meta.Records(r.Extent) {
				if e.Len != e.RecordLen {
					parts = append(parts, dfs.FileExtent{Ino: in.Ino, Extent: e, Area: in.Area})
				}
			}
			if len(parts) < partsMax {
				return ctx.Err()
			}
			return settle(partsMax / 2)
		})
		if err != nil {
			return err
		}
		return settle(0)
	})
}

// mixed returns those of some extents whose records have further bytes than theirs and padding.
func (u *unpacking) mixed(ctx context.Context, parts []dfs.FileExtent) (_ []dfs.FileExtent, err error) {
	if parts = dropWhole(parts); len(parts) > 0 {
		err = u.write(func(mover repair.Mover) error {
			parts = u.padded.Sift(ctx, mover, parts)
			return ctx.Err()
		})
	}
	return parts, err
}

// dropWhole sorts extents by their places, and takes out those that fill a record between them.
func dropWhole(parts []dfs.FileExtent) []dfs.FileExtent {
	slices.SortFunc(parts, func(a, b dfs.FileExtent) int {
		return cmp.Or(cmp.Compare(a.Chunk, b.Chunk), cmp.Compare(a.Record, b.Record), cmp.Compare(a.Start, b.Start))
	})
	left := parts[:0]
	for from, to := 0, 0; from < len(parts); from = to {
		covered := uint32(0) // from the start of the record, without a gap
		for ; to < len(parts) && repair.RecordOf(parts[to].Extent) == repair.RecordOf(parts[from].Extent); to++ {
			if e := parts[to]; e.Start <= covered {
				covered = max(covered, e.Start+e.Len)
			}
		}
		if covered < parts[from].RecordLen {
			left = append(left, parts[from:to]...)
		}
	}
	return left
}

// copyParts writes the wanted ones of some extents again.
func (u *unpacking) copyParts(ctx context.Context, v meta.View, parts []dfs.FileExtent, wanted func(meta.View, dfs.Extent) (bool, error)) error {
	list := parts[:0]
	for _, e := range parts {
		if is, err := wanted(v, e.Extent); err != nil {
			return err
		} else if is {
			list = append(list, e)
		}
	}
	for len(list) > 0 {
		n := 1
		for size := list[0].Len; n < min(len(list), repair.GatherPieces) && size+list[n].Len <= UnpackBytes; n++ {
			size += list[n].Len
		}
		if err := u.write(func(mover repair.Mover) error { return mover.Gather(ctx, list[:n]) }); err != nil {
			return err
		}
		list = list[n:]
	}
	return nil
}

// moveShared unpacks the first of some chunks that clones may share, and returns the rest. A record stays if the files have all
// of it between them. Else they get one copy together.
func (u *unpacking) moveShared(ctx context.Context, chunks []dfs.ChunkID) (rest []dfs.ChunkID, err error) {
	var pieces []repair.Piece
	err = u.k.node.Frozen(func(v meta.View) error {
		each := func(fn func(meta.ExtentRow) error) error {
			return u.eachRow(v, func(_ *row.Inode, r meta.ExtentRow) error { return fn(r) })
		}
		rows, done, err := repair.UsersOf(ctx, each, len(chunks), func(r repair.Record) (int, bool) { return slices.BinarySearch(chunks, r.Chunk) })
		pieces, rest = repair.PiecesOf(rows), chunks[done:]
		return err
	})
	partial := map[repair.Record]uint32{}
	for _, p := range pieces {
		r := repair.RecordOf(p.Extent)
		if partial[r] += p.Len; partial[r] == p.RecordLen {
			delete(partial, r)
		}
	}
	if err == nil && len(partial) > 0 {
		err = u.dropPadded(ctx, pieces, partial)
	}
	for _, batch := range repair.Batches(slices.DeleteFunc(pieces, func(p repair.Piece) bool { return partial[repair.RecordOf(p.Extent)] == 0 })) {
		if err == nil {
			err = u.write(func(mover repair.Mover) error { return repair.MoveTogether(ctx, u.k.group, mover.CopyBytes, batch) })
		}
	}
	if err != nil || len(partial) == 0 {
		return rest, err
	}
	// The move leaves out the rows that programs have changed meanwhile.
	return rest, u.copyEach(ctx, func(_ meta.View, e dfs.Extent) (bool, error) { return partial[repair.RecordOf(e)] > 0, nil })
}

// dropPadded takes the records from partial of which the pieces lack only padding.
func (u *unpacking) dropPadded(ctx context.Context, pieces []repair.Piece, partial map[repair.Record]uint32) error {
	list := make([]dfs.FileExtent, len(pieces))
	for i := range pieces {
		list[i].Extent = pieces[i].Extent
	}
	return u.write(func(mover repair.Mover) error {
		u.padded.Sift(ctx, mover, list)
		maps.DeleteFunc(partial, func(r repair.Record, _ uint32) bool { return u.padded[r] })
		return nil
	})
}

// eachRow lists the present rows of the files. It reads those of many files in one pass.
func (u *unpacking) eachRow(v meta.View, fn func(*row.Inode, meta.ExtentRow) error) error {
	var page []*row.Inode
	read := func() error {
		files := page
		page = page[:0]
		return meta.EachOf(v.Rows.Scan, row.KindExtent, files, (*row.Inode).BodyOf, func(same []*row.Inode, k, stored []byte) (bool, error) {
			e, err := row.DecodeExtent(row.Number(k, 1), stored)
			if err != nil {
				return false, err
			}
			return true, fn(same[0], meta.ExtentRow{Body: dfs.Ino(row.Number(k, 0)), Extent: e})
		})
	}
	err := u.files(v, func(in *row.Inode) error {
		if in.Alloc == 0 {
			return nil
		}
		if page = append(page, in); len(page) < filesAtOnce {
			return nil
		}
		return read()
	})
	if err != nil {
		return err
	}
	return read()
}
