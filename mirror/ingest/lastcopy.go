package ingest

import (
	"cmp"
	"context"
	"errors"
	"path"
	"strings"

	"dfs"
	"dfs/internal/cli"
	"dfs/mirror/folder"
	"dfs/mirror/restic"
)

// What a restore with Delete removes may be a last copy.

// spareRepository keeps Delete from the repository, which a gateway may serve from within the target.
func (b *backup) spareRepository(ctx context.Context) error {
	key, err := b.repo.KeyFile(ctx)
	last, has := "", false
	b.keepsObject = func(at string) bool {
		if dir := path.Dir(at); dir != last {
			if last, has = dir, b.targetMayHave(ctx, path.Join(dir, key)); has {
				b.note("%q has the repository, which stays", dir)
			}
		}
		return has
	}
	return err
}

func (b *backup) targetMayHave(ctx context.Context, file string) bool {
	a, err := b.top, error(nil)
	for name := range strings.SplitSeq(file, "/") {
		if a, err = folder.Lookup(ctx, b.fs, a.Ino, name); err != nil || a.Ino == 0 {
			return err != nil && !errors.Is(err, dfs.ENOTDIR)
		}
	}
	return true
}

// refuseDamage reads the backup once before anything changes. The target may have a damaged file under another name.
func (b *backup) refuseDamage(ctx context.Context) error {
	if b.DryRun {
		return nil
	}
	b.note("checking the whole backup before anything is deleted")
	buf := make([]byte, folder.BlockBytes)
	return b.walk(ctx, func(e *entry) (err error) {
		for _, r := range e.Data {
			for ; r.Off < r.End && err == nil; r.Off += folder.BlockBytes {
				part := buf[:min(r.End-r.Off, folder.BlockBytes)]
				err = cmp.Or(b.pace(ctx, len(part)), e.file.ReadAt(ctx, part, r.Off))
			}
		}
		if errors.Is(err, restic.ErrDamaged) {
			return cli.Refusedf("%q: %v. Nothing was changed, because the target may have the last copy: restore without --delete", e.path, err)
		}
		return err
	})
}
