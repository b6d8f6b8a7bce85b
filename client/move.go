package client

import (
	"context"
	"fmt"
	"slices"

	"dfs"
	"dfs/client/internal/move"
	"dfs/proto/metapb"
	"dfs/rpc"
)

func (fs *FS) mover() *move.Mover {
	return &move.Mover{Life: &fs.life, Link: fs.link, Fetcher: fs.fetcher, App: fs.app}
}

// Convert brings the bytes of a file to a layout, and gives later writes that layout. Programs can
// use the file meanwhile, and what they write replaces what is being moved. The file's times do not
// change. It calls progress for each part; nil: no calls.
func (fs *FS) Convert(ctx context.Context, ino dfs.Ino, layout dfs.Layout, progress func(bytes uint64)) (dfs.Moved, error) {
	attr, err := fs.GetAttr(ctx, ino)
	if err != nil {
		return dfs.Moved{}, err
	}
	if !attr.IsFile() {
		return dfs.Moved{}, fmt.Errorf("inode %d is no regular file: %w", ino, dfs.EINVAL)
	}
	if attr.Layout != layout {
		_, _, err := fs.changes.Apply(ctx, &metapb.Mutation{Cred: rpc.CredToProto(dfs.Cred{Checked: true}), Op: &metapb.Mutation_SetPolicy{
			SetPolicy: &metapb.SetPolicy{Ino: uint64(ino), Layout: uint32(layout), KeepTimes: true},
		}}, ino)
		if err != nil {
			return dfs.Moved{}, err
		}
	}
	return fs.mover().ConvertBytes(ctx, &attr, layout, progress)
}

// Gather writes bytes of files again, together with others, in the same layout. So their old chunks
// are not needed any more. Programs can use the files meanwhile, as with Convert: Gather leaves out
// what they write over or remove. The bytes are held in memory.
func (fs *FS) Gather(ctx context.Context, list []dfs.FileExtent) error {
	return fs.Rewrite(ctx, slices.Collect(slices.Chunk(list, 1)))
}

// Rewrite is Gather for runs of extents, each of which becomes one extent. The extents of a run follow each other in one
// file, and have one layout and at most dfs.RecordBytes. Rewrite may leave out a run in which a program writes.
func (fs *FS) Rewrite(ctx context.Context, runs [][]dfs.FileExtent) error {
	return fs.mover().RewriteRuns(ctx, runs, 0)
}

// RewriteAs is Rewrite into another layout. The policies of the files stay.
func (p Packer) RewriteAs(ctx context.Context, runs [][]dfs.FileExtent, layout dfs.Layout) error {
	return p.mover().RewriteRuns(ctx, runs, layout)
}
