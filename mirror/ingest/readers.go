package ingest

import (
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/internal/access"
	"dfs/internal/cli"
	"dfs/mirror/folder"
	"dfs/mirror/restic"
	"dfs/mirror/tree"
)

// A file is often protected only by the folders above it. This file keeps a job from giving it new readers unnoticed.

// Grants returns a test for the folders below a top to which mounts, S3 keys or buckets are limited.
type Grants func(top dfs.Ino) (func(folder *dfs.Attr) bool, error)

// refuseNewReaders looks at each folder of the backup that the target has already, before anything changes.
func (b *backup) refuseNewReaders(ctx context.Context, grants Grants) error {
	granted, err := grants(b.top.Ino)
	if err != nil {
		return err
	}
	elsewhere := b.snapshot.Host != restic.HostOf(uint64(b.fs.ClusterMap().Cluster)) // whose inode numbers mean nothing here
	const next = "Nothing was changed: restore into a new folder, or add --allow-new-readers"
	return b.walk(ctx, func(e *entry) error {
		if e.Kind != tree.Enter || e.err != nil {
			return nil
		} else if e.in == nil {
			e.old = b.top
			b.keepClosed(e, func(string, ...any) {})
		} else if err := b.findOld(ctx, e); err != nil || !e.old.IsDir() || folder.Unfinished(&e.old) {
			return err
		} else if (elsewhere || uint64(e.old.Ino) != e.ID) && granted(&e.old) {
			return cli.Refusedf("%q is another folder than in the backup, and its mounts, S3 keys or bucket would get the old files. %s", e.path(), next)
		}
		who, err := folder.NewReader(ctx, b.fs, &e.old, &e.Inode)
		if who != "" && e.old.Size > 0 {
			return cli.Refusedf("the old permissions of %q would open its present files to %s. %s", e.path(), who, next)
		}
		return err
	})
}

// partIsBelowClosed reports whether a folder of the backup above the restored part may keep some users out.
func (b *backup) partIsBelowClosed(ctx context.Context) bool {
	for at, open := path.Clean("/"+string(b.Only)), errors.New("all can enter it"); at != "/"; {
		at = path.Dir(at)
		if !errors.Is(b.repo.Read(b.snapshot, at)(ctx, func(_ context.Context, r *tree.Record) error {
			if !folder.GateOf(&r.Inode).AdmitsAll(access.Exec) {
				return dfs.EACCES
			}
			return open
		}), open) {
			return true
		}
	}
	return false
}

func isBelowClosed(dir string) bool {
	acl := make([]byte, dfs.XattrMax)
	for dir, _ = filepath.EvalSymlinks(dir); dir != filepath.Dir(dir); {
		dir = filepath.Dir(dir)
		n, _ := unix.Getxattr(dir, dfs.XattrAccessACL, acl) // most have none
		if info, err := os.Stat(dir); err == nil && !(access.Gate{Attr: dfs.Attr{Mode: uint32(info.Mode().Perm())}, ACL: acl[:max(n, 0)]}).AdmitsAll(access.Exec) {
			return true
		}
	}
	return false
}

// keepClosed takes from the top the rights that would open a private target.
func (j *job) keepClosed(top *entry, note func(string, ...any)) {
	if top.Mode&^j.top.Mode&0o011 != 0 {
		note("the target stays private, although the source's top has the mode %o", top.Mode&0o7777)
		top.Mode, top.UID, top.GID = top.Mode&(j.top.Mode|^uint32(0o077)), j.top.UID, j.top.GID
		top.Xattrs = slices.DeleteFunc(top.Xattrs, tree.Xattr.IsACL)
	} else if j.private && top.Mode&0o011 != 0 && len(j.Password) > 0 && !j.targetHasFiles() {
		note("the target becomes private, because a folder above the original kept some users out")
		top.Mode, top.UID, top.GID, top.Xattrs = top.Mode&^0o077, j.top.UID, j.top.GID, slices.DeleteFunc(top.Xattrs, tree.Xattr.IsACL)
	} else if j.private && top.Mode&0o011 != 0 {
		note("a folder above the source keeps some users out, but they may enter the target: close it, unless that is meant")
	}
}

// targetIsClosed reports whether the target, or a folder above it, admits only those whom it names.
func (j *job) targetIsClosed(ctx context.Context) bool {
	for at := j.top; at.Mode&0o001 != 0; {
		list, err := j.fs.ReadDir(ctx, root, at.Ino, 0, 1, false)
		if err != nil || at.Ino == j.fs.Root() {
			return false
		} else if at, err = j.fs.GetAttr(ctx, list.Parent); err != nil {
			return false
		}
	}
	return true
}
