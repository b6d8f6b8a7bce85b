package ingest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"dfs"
	"dfs/internal/cli"
	"dfs/mirror/restic"
	"dfs/mirror/tree"
)

// Backups go on during a restore, so the newest one may have half its result. A repeated command would take that, find
// nothing to do, and succeed. So the target names the backup until it has all of it, and a backup of the target does too.

func isRestoring(x tree.Xattr) bool { return x.Name == tree.RestoringXattr }

// markUnfinished does without the mark if the target refuses it, as one that chattr protects.
func (j *job) markUnfinished(ctx context.Context) {
	if j.backup == "" || j.DryRun {
		return
	}
	if err := j.fs.SetXattr(ctx, root, j.top.Ino, tree.RestoringXattr, []byte(j.backup), 0); err != nil {
		j.note("if you repeat this restore, add --id %.8s: a newer backup may have only a part of it", j.backup)
	}
}

// dropMark keeps the mark of a backup's folder out of the target.
func (e *entry) dropMark() {
	if i := slices.IndexFunc(e.Xattrs, isRestoring); i >= 0 {
		e.partOf = string(e.Xattrs[i].Value)
		e.Xattrs = slices.Delete(slices.Clone(e.Xattrs), i, i+1)
	}
}

// markAround returns the mark that the backup has on the restored folder, or above it.
func (b *backup) markAround(ctx context.Context) (mark string) {
	b.eachAround(ctx, func(r *tree.Record) {
		if i := slices.IndexFunc(r.Xattrs, isRestoring); i >= 0 && mark == "" {
			mark = string(r.Xattrs[i].Value)
		}
	})
	return mark
}

// refuseHalfResult wants an id if an unfinished restore has taken another backup than the chosen one.
func (b *backup) refuseHalfResult(ctx context.Context) error {
	earlier := b.markAround(ctx)
	if len(b.missing) == 0 {
		if mark, err := b.fs.GetXattr(ctx, root, b.top.Ino, tree.RestoringXattr); err == nil && string(mark) != b.snapshot.ID.String() {
			earlier = string(mark)
		} else if err != nil && !errors.Is(err, dfs.ENODATA) {
			return err
		}
	}
	if b.ID != "" || earlier == "" || earlier == b.snapshot.ID.String() {
		return nil
	}
	return cli.Refusedf("a restore of the backup %.8s into this folder was not finished, and later backups may have only a part of its files. Nothing was changed: go on with --id %.8[1]s, or take the other one with --id %.8s",
		cli.Printable(earlier), b.snapshot.ID)
}

// checkFlushed wants an id for a backup that has not waited for a mount. An older one may be the better choice.
func (b *backup) checkFlushed(all []restic.Snapshot) error {
	const lack = "the last changes of a mount that did not write back in time, so files that it was rewriting may be short or empty"
	if !b.snapshot.Unflushed() {
		return nil
	} else if b.ID != "" {
		b.lose(".", errors.New(lack))
		return nil
	}
	other := ""
	if whole, err := b.choose(slices.DeleteFunc(all, func(s restic.Snapshot) bool { return s.Unflushed() })); err == nil {
		other = fmt.Sprintf(", or take the last whole one with --id %.8s (%s)", whole.ID, whole.Time.Local().Format(time.DateTime))
	}
	return cli.Refusedf("this backup lacks %s. Nothing was changed: go on with --id %.8s%s", lack, b.snapshot.ID, other)
}
