package folder

import (
	"context"
	"errors"
	"slices"

	"dfs"
	"dfs/client"
	"dfs/internal/access"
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

// narrow is shut for a folder that programs use: it keeps the rights that both its old and its new files allow.
func (w *writer) narrow(ctx context.Context, d *dir) error {
	both := d.record.Inode
	both.Mode &= d.attr.Mode | ^uint32(0o077)
	if w.Guard && !d.empty {
		who, err := NewReader(ctx, w.fs, &d.attr, &d.record.Inode)
		if who != "" {
			d.narrow = &both
			who, err = NewReader(ctx, w.fs, &d.attr, &both)
		}
		if err != nil {
			return err
		}
		if who != "" || d.narrow != nil && hasXattr(both.Xattrs, dfs.XattrAccessACL) { // no mode admits just those whom both admit
			both.Xattrs = slices.DeleteFunc(slices.Clone(both.Xattrs), tree.Xattr.IsACL)
			if both.Mode &^= 0o077; both.UID != d.attr.UID {
				both.UID = 0
			}
		}
	}
	return w.setRights(ctx, d.place, &d.attr, &both, false)
}

// keepNarrow does not let a record open a folder with files that the source lacks. Their owner may have removed them just to open it.
func (w *writer) keepNarrow(d *dir) error {
	if d.keeps && d.in != nil {
		d.in.keeps = true
	}
	if !d.keeps || d.narrow == nil {
		return nil
	}
	d.record.Inode = *d.narrow
	return w.lose(d.place, errors.New("its new permissions, which would open files that only the target has: remove those, or set the permissions yourself"))
}

// GateOf returns the permissions of a record.
func GateOf(in *tree.Inode) access.Gate {
	g := access.Gate{Attr: dfs.Attr{Mode: in.Mode, UID: in.UID, GID: in.GID}}
	if i := slices.IndexFunc(in.Xattrs, tree.Xattr.IsACL); i >= 0 {
		g.ACL, g.Flags = in.Xattrs[i].Value, dfs.FlagAccessACL
	}
	return g
}

// NewReader names somebody who cannot enter or list a folder, and could with the permissions of a record; empty if there is nobody.
func NewReader(ctx context.Context, fs *client.FS, folder *dfs.Attr, want *tree.Inode) (_ string, err error) {
	today, inside := access.Gate{Attr: *folder}, access.Gate{Attr: dfs.Attr{Mode: dfs.TypeFile | 0o444}}
	if today.Flags&dfs.FlagAccessACL != 0 {
		if today.ACL, err = fs.GetXattr(ctx, root, today.Ino, dfs.XattrAccessACL); err != nil {
			return "", err
		}
	}
	who := access.NewReader([]access.Gate{today}, []access.Gate{GateOf(want)}, inside)
	if lists := want.Mode & (want.Mode << 2) & 0o044; who == "" && lists&^today.Mode != 0 { // its names may be the secret
		who = "those who cannot list it"
	}
	return who, nil
}
