package ingest

import (
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/internal/access"
	"dfs/internal/cli"
	"dfs/mirror/folder"
	"dfs/mirror/restic"
	"dfs/mirror/tree"
)

// A file is often protected only by the folders above it. This file keeps a job from giving it new readers unnoticed.

// Grants is settings.Granted.
type Grants func(top dfs.Ino, since time.Time) (granted func(folder *dfs.Attr) bool, vacant [][]byte, _ error)

// refuseNewReaders looks at each folder of the backup that the target has already, before anything changes.
func (b *backup) refuseNewReaders(ctx context.Context, grants Grants) error {
	granted, vacant, err := grants(b.top.Ino, b.snapshot.Time)
	if err != nil || len(vacant) == 0 && !b.targetHasFiles() {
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
		} else if slices.ContainsFunc(vacant, func(p []byte) bool { return path.Base(string(p)) == e.Name && string(p) == "/"+e.path() }) {
			return cli.Refusedf("a newer S3 key or bucket is limited to the path %q, and would get the old files. %s", e.path(), next)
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
	open, own := folder.GateOf(&top.Inode).AdmitsAll(access.Exec), access.Gate{Attr: j.top, ACL: j.topACL}
	if top.Mode&^j.top.Mode&0o011 != 0 || open && !own.AdmitsAll(access.Exec) {
		note("the target stays private, although the source's top has the mode %o", top.Mode&0o7777)
		if !open && (top.GID != j.top.GID || own.ACL != nil || slices.ContainsFunc(top.Xattrs, tree.Xattr.IsACL)) { // no mode admits just those whom both admit
			top.Mode, own.ACL = top.Mode&^0o077, nil
		}
		top.Mode, top.UID, top.GID = top.Mode&(j.top.Mode|^uint32(0o077)), j.top.UID, j.top.GID
		if top.Xattrs = slices.DeleteFunc(top.Xattrs, tree.Xattr.IsACL); own.ACL != nil { // without it, the group would get the rights of the mask
			top.Xattrs = append(top.Xattrs, tree.Xattr{Name: dfs.XattrAccessACL, Value: own.ACL})
		}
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
