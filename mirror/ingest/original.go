package ingest

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"dfs"
	"dfs/internal/access"
	"dfs/internal/cli"
	"dfs/mirror/folder"
)

// The folders of a backup may still exist in the cluster, at their old places or elsewhere.

// findOriginal finds the folder that stands for the original today, and those above it and its place. A failover or a restore
// gives it another inode, so without the old one its path decides.
func (b *backup) findOriginal(ctx context.Context, top *entry) (err error) {
	ino := b.fs.Root()
	for name := range strings.SplitSeq(b.original, "/") {
		if name != "" && ino != 0 && err == nil {
			b.way = append(b.way, ino)
			ino, err = b.find(ctx, ino, name)
		}
	}
	way := b.way
	if b.ownIDs && err == nil {
		b.today, err = b.pathToday(ctx, dfs.Ino(top.ID))
	} else if ino == 0 { // another cluster may have another layout
		b.way = nil
	}
	if err == nil && len(b.today) == 0 && !b.topless && ino != b.fs.Root() { // every cluster has a root
		b.today, err = b.pathToday(ctx, ino)
	}
	if len(b.today) > 0 {
		b.around = b.today[1:]
	}
	if err != nil || b.topless || len(b.today) > 0 && b.isOriginal(top, &b.today[0]) {
		return err
	}
	return b.findRemains(ctx, way)
}

// findRemains is for an original that is gone. It finds the folders on the way to its path, and its old ones wherever they are.
func (b *backup) findRemains(ctx context.Context, way []dfs.Ino) error {
	if n := len(way); len(b.today) == 0 && (n > 1 || n == 1 && b.ownIDs) {
		var err error
		if b.around, err = b.pathToday(ctx, way[n-1]); err != nil {
			return err
		}
	}
	for i := len(b.above) - 1; i >= 0 && b.ownIDs; i-- {
		if list, err := b.pathToday(ctx, b.above[i].Ino); len(list) > 0 || err != nil {
			b.around = slices.Concat(b.around, list)
			return err
		}
	}
	return nil
}

// pathToday returns a folder, and then the folders above it; none if it is gone, or out of sight.
func (b *backup) pathToday(ctx context.Context, ino dfs.Ino) (list []dfs.Attr, _ error) {
	if ino == 0 {
		return nil, nil
	}
	at, err := b.fs.GetAttr(ctx, ino)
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
	if b.targetIsAbove() {
		return cli.Refusedf("the target lies above the folder that is restored, and --delete would empty it for that folder's files. Nothing was changed: name that folder as the target")
	}
	above, err := b.pathToday(ctx, b.top.Ino)
	if b.kinship(top, &b.top) != same && slices.ContainsFunc(above, func(a dfs.Attr) bool { return a.Ino != b.top.Ino && len(b.today) > 0 && a.Ino == b.today[0].Ino }) {
		return cli.Refusedf("the target lies within the folder that is restored, and --delete would empty it for all of that folder. Nothing was changed: name its part of the backup with --only")
	}
	return err
}

// targetIsAbove reports whether the target contains the original, or its place. Users of restic expect the whole path below a target.
func (b *backup) targetIsAbove() bool {
	return slices.Contains(b.way, b.top.Ino) || slices.IndexFunc(b.today, func(a dfs.Attr) bool { return a.Ino == b.top.Ino }) > 0 ||
		b.ownIDs && slices.ContainsFunc(b.above, func(g access.Gate) bool { return g.Ino == b.top.Ino })
}

// lookAtOriginal decides whether the target must be private: for the folders above the original, as they were, and unless
// it is that original, for what keeps users from that today.
func (b *backup) lookAtOriginal(ctx context.Context, top *entry) error {
	gates, closedBy := slices.Clone(b.above), []uint32(nil)
	own, err := b.pathToday(ctx, b.top.Ino)
	if err != nil {
		return err
	}
	if today := b.today; len(today) == 0 || today[0].Ino != b.top.Ino || len(b.missing) > 0 {
		var who string
		if len(today) > 0 {
			who, err = b.newReaderOf(ctx, &today[0], top)
		}
		if who != "" {
			b.whyPrivate, closedBy = "the original keeps "+who+" out today", []uint32{0}
		}
		for _, a := range b.around {
			if len(today) == 0 && b.guardsTarget(ctx, own, a.Ino) {
				continue
			}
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

// guardsTarget reports whether all users of the target have to pass a folder. own is the path of the target.
func (b *backup) guardsTarget(ctx context.Context, own []dfs.Attr, dir dfs.Ino) bool {
	return slices.ContainsFunc(own, func(a dfs.Attr) bool { return a.Ino == dir }) && !b.isBypassed(ctx, dir, b.top.Ino)
}

// goesBack reports whether the restore may undo what has taken a file from a reader since. Nothing can prove that it does not:
// the file may have been copied to a private place, and removed. Another cluster may have the same users.
func (b *backup) goesBack(ctx context.Context) bool {
	return !b.NewReaders && (b.inPlace || !b.isClosed(ctx, b.top, 0))
}
