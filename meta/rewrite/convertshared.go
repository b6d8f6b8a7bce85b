package rewrite

import (
	"context"
	"maps"
	"slices"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/repair"
)

// convertShared converts the bytes that several files of the job share, once for all that get the same layout. The walk
// does the rest. A user outside the job keeps the old bytes, because its own policy says how safe they must be.
func (c *conversion) convertShared(ctx context.Context) error {
	node := c.jobs.group.Node()
	if node.Level() < meta.ExactLevel || c.now().Layout != 0 {
		return nil
	}
	files, chunks, err := c.sharingFiles(ctx)
	for err == nil && len(files) > 1 && len(chunks) > 0 {
		var rows []meta.ExtentRow
		done := 0
		err = node.Frozen(func(v meta.View) (err error) {
			rows, done, err = usersOf(ctx, v, len(chunks), func(r record) (int, bool) { return slices.BinarySearch(chunks, r.chunk) })
			return err
		})
		chunks = chunks[done:]
		for layout, pieces := range byLayout(repair.PiecesOf(rows), files) {
			for _, batch := range repair.Batches(pieces) {
				if err == nil {
					err = c.convertPieces(ctx, batch, layout, files)
				}
			}
		}
	}
	return err
}

// sharingFiles lists the files that have bytes to convert in shared chunks, by their bodies, and those chunks in order.
func (c *conversion) sharingFiles(ctx context.Context) (files map[dfs.Ino]member, chunks []dfs.ChunkID, err error) {
	files, known := map[dfs.Ino]member{}, sharedChunks{}
	err = c.jobs.group.Node().Frozen(func(v meta.View) error {
		found, err := c.misplaced(ctx, v)
		for i := 0; i < len(found) && err == nil; i++ {
			m, shares := found[i], false
			err = v.EachExtentOf(m.ino, func(e dfs.Extent) error {
				if e.Chunk.Layout() == m.layout {
					return nil
				}
				shared, err := known.has(v, e.Chunk)
				shares = shares || shared
				return err
			})
			if shares && err == nil {
				var body dfs.Ino
				body, err = v.BodyOf(m.ino)
				files[body] = m
			}
		}
		return err
	})
	maps.DeleteFunc(known, func(_ dfs.ChunkID, shared bool) bool { return !shared })
	return files, slices.Sorted(maps.Keys(known)), err
}

// byLayout returns the pieces that several rows need in each layout. Old rows go along if no file stays behind.
func byLayout(pieces []repair.Piece, files map[dfs.Ino]member) map[dfs.Layout][]repair.Piece {
	moves := map[dfs.Layout][]repair.Piece{}
	for _, p := range pieces {
		layouts := map[dfs.Layout]bool{} // 0: some file stays
		for _, r := range p.Rows() {
			if r.Last == 0 {
				layouts[files[r.Body].layout] = true
			}
		}
		for layout := range layouts {
			if layout == 0 || layout == p.Chunk.Layout() {
				continue
			}
			parts := p.Only(func(r meta.ExtentRow) bool { return len(layouts) == 1 || r.Last == 0 && files[r.Body].layout == layout })
			moves[layout] = append(moves[layout], slices.DeleteFunc(parts, func(p repair.Piece) bool { return len(p.Rows()) == 1 })...)
		}
	}
	return moves
}

// convertPieces moves a batch. After some attempts that fail it skips the files, of which the walk would copy each.
func (c *conversion) convertPieces(ctx context.Context, batch []repair.Piece, layout dfs.Layout, files map[dfs.Ino]member) error {
	write := func(ctx context.Context, list []dfs.FileExtent, use func(dfs.Ino) error) error {
		return c.mover.CopyBytesAs(ctx, list, layout, use)
	}
	err := repair.MoveTogether(ctx, c.jobs.group, write, batch)
	for try := 1; err != nil && try < convertTries && wait.For(ctx, jobsRetry); try++ {
		c.jobs.troubled(c.now().ID, err)
		err = repair.MoveTogether(ctx, c.jobs.group, write, batch)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	bytes := uint64(0)
	for _, p := range batch {
		for _, r := range p.Rows() {
			if r.Last == 0 && err != nil {
				c.skip(files[r.Body].ino, err)
			} else if r.Last == 0 {
				bytes += uint64(r.Len)
			}
		}
	}
	c.moved(bytes)
	return c.saveIfDue(ctx)
}
