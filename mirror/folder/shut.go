package folder

import (
	"context"
	"errors"

	"dfs"
	"dfs/client"
	"dfs/mirror/tree"
)

// Users can read a mirror while it is half old and half new. New contents must not get old readers then, nor the reverse. So an inode
// whose readers may change is shut for all but root, until it has all its contents and has lost its old names.

// shut takes all permissions from an inode if it is on its way elsewhere, or its record has other rights.
func (w *writer) shut(ctx context.Context, a *dfs.Attr, want *tree.Inode, moves bool) (err error) {
	if isShut(a) || !a.IsDir() && !a.IsFile() {
		return nil
	}
	set := difference(a, want, false)
	if !moves && set.UID == nil && set.Mode == nil {
		if a.Flags&dfs.FlagAccessACL == 0 && !hasXattr(want.Xattrs, dfs.XattrAccessACL) {
			return nil
		}
		if surplus, lacking, err := compareXattrs(ctx, w.fs, a.Ino, want.Xattrs, isACL); err != nil || len(surplus)+len(lacking) == 0 {
			return err
		}
	}
	if err = w.unprotect(ctx, a); err == nil {
		*a, err = w.fs.SetAttr(ctx, root, a.Ino, client.SetAttr{Mode: new(uint32), UID: set.UID, GID: set.GID})
	}
	return err
}

func isShut(a *dfs.Attr) bool { return a.Mode&0o7777 == 0 }

// changesBytes reports whether a record writes to a file of the base.
func changesBytes(r *tree.Record) bool { return r.InBase && len(r.Changed) > 0 }

// finishLast leaves a file shut until the last record, which may remove or close another of its names.
func (w *writer) finishLast(ctx context.Context, at place, ino dfs.Ino, want tree.Inode) {
	w.last = append(w.last, func() error { return at.wrap(w.finish(ctx, at, ino, &want, true)) })
}

// hidePast comes before the removal of a folder without a base. It may only have moved, and a later chmod there would not reach
// its old versions.
func (w *writer) hidePast(ctx context.Context, a *dfs.Attr) error {
	_, err := w.fs.SetAttr(ctx, root, a.Ino, client.SetAttr{Mode: new(a.Mode & 0o700)})
	return err
}

// keepShut does not let a record open a folder with files that the source lacks. Their owner may have removed them just to open it.
func (w *writer) keepShut(d *dir) error {
	if !w.Guard || Unfinished(&d.attr) || d.record.Mode&^d.attr.Mode&0o011 == 0 {
		return nil
	}
	d.record.Mode &= d.attr.Mode | ^uint32(0o077)
	return w.lose(d.place, errors.New("its wider mode, which would open files that only the target has: add --delete, or run chmod there"))
}
