package ingest

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/internal/cli"
	"dfs/internal/workfolder"
	"dfs/mirror/restic"
	"dfs/mirror/tree"
	"dfs/proto/mirrorpb"
)

// Backups go on during a restore, so the newest one may have half its result. A repeated command would take that, find
// nothing to do, and succeed. So the target names the backup until it has all of it, and a backup of the target does too.

var errRestoring = errors.New("any files that this folder lacks, because its restore from a backup is not finished")

func isRestoring(x tree.Xattr) bool { return x.Name == workfolder.RestoringXattr }

// markUnfinished does without the mark if the target refuses it, as one that chattr protects.
func (j *job) markUnfinished(ctx context.Context) {
	if j.backup == "" || j.DryRun {
		return
	}
	_, err := j.fs.GetXattr(ctx, root, j.top.Ino, workfolder.RestoringXattr)
	if err != nil || j.omits == "" {
		err = j.fs.SetXattr(ctx, root, j.top.Ino, workfolder.RestoringXattr, []byte(j.backup+j.omits), 0)
	}
	if err == nil {
		_, err = j.leaderSays(ctx, j.top.Ino, &mirrorpb.DeltaRequest{Restoring: true})
	}
	if err != nil {
		j.note("if you repeat this restore, add --id %.8s: a newer backup may have only a part of it", j.backup)
	}
}

// keepMark leaves a folder the mark of another job, unless this is a restore of all its files.
func (j *job) keepMark(ctx context.Context, e *entry) error {
	if e.Kind != tree.Enter || !e.old.IsDir() || e.old.XattrBytes == 0 || j.backup != "" && (len(j.Exclude) == 0 || e.in == nil && j.omits == "") {
		return nil
	}
	mark, err := j.fs.GetXattr(ctx, root, e.old.Ino, workfolder.RestoringXattr)
	if err != nil && !errors.Is(err, dfs.ENODATA) {
		return fatal{fmt.Errorf("%q in the target: %w", e.path(), err)}
	} else if err == nil && string(mark) != j.backup+j.omits && !slices.ContainsFunc(e.Xattrs, isRestoring) {
		e.Xattrs = append(slices.Clip(e.Xattrs), tree.Xattr{Name: workfolder.RestoringXattr, Value: mark})
	}
	return nil
}

// markAbove reports whether a local folder lies within the target of an unfinished restore.
func markAbove(dir string) bool {
	for dir, err := filepath.EvalSymlinks(dir); err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := unix.Getxattr(filepath.Dir(dir), workfolder.RestoringXattr, nil); err == nil {
			return true
		}
	}
	return false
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
		if mark, err := b.fs.GetXattr(ctx, root, b.top.Ino, workfolder.RestoringXattr); err == nil && !strings.HasPrefix(string(mark), b.snapshot.ID.String()) {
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

// checkWhole wants an id for a backup that is known to lack something. An older one may be the better choice.
func (b *backup) checkWhole(all []restic.Snapshot) error {
	lack := b.snapshot.Lacks()
	if lack == "" {
		return nil
	} else if b.ID != "" {
		b.lose(".", errors.New(lack))
		return nil
	}
	other := ""
	if whole, err := b.choose(slices.DeleteFunc(all, func(s restic.Snapshot) bool { return s.Lacks() != "" })); err == nil {
		other = fmt.Sprintf(", or take the last whole one with --id %.8s (%s)", whole.ID, whole.Time.Local().Format(time.DateTime))
	}
	return cli.Refusedf("this backup lacks %s. Nothing was changed: go on with --id %.8s%s", lack, b.snapshot.ID, other)
}
