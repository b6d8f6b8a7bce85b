package ingest

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"

	"dfs"
	"dfs/internal/access"
	"dfs/internal/cli"
	"dfs/mirror/folder"
)

// The folders of a backup may still exist in the cluster, at their old places or elsewhere.

// pathToday returns the original of a folder, and then the folders above it; none if it is gone, or out of sight.
func (b *backup) pathToday(ctx context.Context, id uint64) (list []dfs.Attr, _ error) {
	if !b.ownIDs || id == 0 {
		return nil, nil
	}
	at, err := b.fs.GetAttr(ctx, dfs.Ino(id))
	for ; err == nil && at.IsDir() && at.Nlink > 0 && len(list) < dfs.PathMax; at, err = b.parentOf(ctx, at.Ino) {
		if list = append(list, at); at.Ino == b.fs.Root() {
			return list, nil
		}
	}
	if errors.Is(err, dfs.ESTALE) || errors.Is(err, dfs.ENOENT) || b.fs.Root() != dfs.RootIno {
		err = nil
	}
	return nil, err
}

// refuseWrongDepth keeps Delete from emptying a folder above or within the original.
func (b *backup) refuseWrongDepth(ctx context.Context, top *entry) error {
	if !b.Delete || !b.targetHasFiles() || b.inPlace {
		return nil
	}
	if above, err := b.targetIsAbove(ctx, top); above || err != nil {
		return cmp.Or(err, cli.Refusedf("the target lies above the folder that is restored, and --delete would empty it for that folder's files. Nothing was changed: name that folder as the target"))
	}
	above, err := b.pathToday(ctx, uint64(b.top.Ino))
	if b.kinship(top, &b.top) != same && slices.ContainsFunc(above, func(a dfs.Attr) bool { return b.isOriginal(top, &a) }) {
		return cli.Refusedf("the target lies within the folder that is restored, and --delete would empty it for all of that folder. Nothing was changed: name its part of the backup with --only")
	}
	return err
}

// targetIsAbove reports whether the target contains the original, or its place. Users of restic expect the whole path below a target.
func (b *backup) targetIsAbove(ctx context.Context, top *entry) (bool, error) {
	today, err := b.pathToday(ctx, top.ID)
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(today, func(a dfs.Attr) bool { return a.Ino == b.top.Ino }) ||
		b.ownIDs && slices.ContainsFunc(b.above, func(g access.Gate) bool { return g.Ino == b.top.Ino }) {
		return true, nil
	}
	at := path.Join("/", b.snapshot.Path, path.Clean("/"+string(b.Only)))
	ino, err := b.find(ctx, b.fs.Root(), at)
	if ino == 0 && !b.ownIDs { // another cluster may have another layout
		return false, err
	}
	for at != "/" && err == nil {
		at = path.Dir(at)
		if ino, err = b.find(ctx, b.fs.Root(), at); ino == b.top.Ino {
			return true, nil
		}
	}
	return false, err
}

// lookAtOriginal decides whether the target must be private: for the folders above the original, as they were, and unless
// it is that original, for what keeps users from that today.
func (b *backup) lookAtOriginal(ctx context.Context, top *entry) error {
	today, err := b.pathToday(ctx, top.ID)
	gates, closedBy := slices.Clone(b.above), []uint32(nil)
	if len(today) > 0 && !b.inPlace {
		var who string
		if who, err = b.newReaderOf(ctx, &today[0], top); who != "" {
			b.whyPrivate, closedBy = "the original keeps "+who+" out today", []uint32{0}
		}
		for _, a := range today[1:] {
			g, failure := folder.GateAt(ctx, b.fs, &a)
			gates, err = append(gates, g), cmp.Or(err, failure)
		}
	}
	for _, g := range gates {
		if !g.AdmitsAll(access.Exec) {
			closedBy = append(closedBy, g.UID)
		}
	}
	b.lookAbove(ctx, top.UID, closedBy)
	return err
}

// goesBack reports whether the restore may undo what has taken a file from a reader since. Nothing can prove that it does not:
// the file may have been copied to a private place, and removed.
func (b *backup) goesBack(ctx context.Context) bool {
	return b.ownIDs && !b.NewReaders && (b.inPlace || !b.isClosed(ctx, b.top, 0))
}
