package snapshot

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"path"
	"strings"

	"dfs"
	"dfs/client"
	"dfs/internal/access"
	"dfs/object"
	"dfs/proto/mirrorpb"
)

// Closed returns the path of a file or folder that has lost readers since the first snapshot, by new permissions or a move; empty if
// there is none. base is the top in that snapshot. A removed folder counts if its past is closed, as after an mv across a boundary.
// A replaced one always counts: its successor may be a closed copy.
func (d *Delta) Closed(ctx context.Context, fs *client.FS, base dfs.Ino) (name string, _ error) {
	type folder struct {
		old   dfs.Ino // in the first snapshot
		path  string  // there; "/" if it is new
		shown string  // its path in the second one
		gate  string  // that path of the nearest folder below the top that keeps some users out
	}
	way := []folder{{}}
	err := d.each(ctx, func(c *mirrorpb.Change) (err error) {
		in, old, isNew := way[len(way)-1], dfs.Ino(c.Ino).In(base.Slot()), c.Origin == mirrorpb.Change_NEW
		var a dfs.Attr
		closed := false
		switch {
		case name != "":
		case c.Kind == mirrorpb.Change_LEAVE:
			way = way[:max(len(way)-1, 1)]
		case c.Kind == mirrorpb.Change_ENTER:
			f := folder{old, cmp.Or(string(c.Base), path.Join(in.path, string(c.Name))), path.Join(in.shown, string(c.Name)), in.gate}
			if isNew {
				f.path = "/"
			} else if !c.OnlyLeads() {
				a, err = fs.GetAttr(ctx, old)
			}
			if !gateOf(c).AdmitsAll(access.Exec) {
				f.gate = f.path
			}
			way = append(way, f)
		case c.Kind == mirrorpb.Change_PUT && !isNew && c.Mode&dfs.TypeMask == dfs.TypeFile:
			if closed = c.Origin == mirrorpb.Change_MOVED && in.gate != "" && !strings.HasPrefix(string(c.Base), in.gate+"/"); !closed && c.Differs&rights != 0 {
				closed, err = closesFile(ctx, fs, old, c)
			}
		}
		closed = closed || a.Flags&dfs.FlagGuarded != 0
		if gone := c.Replaces || c.Kind == mirrorpb.Change_REMOVE && c.Mode&dfs.TypeMask == dfs.TypeDir; gone && name == "" && !closed && err == nil {
			a, err = fs.Lookup(ctx, root, in.old, string(c.Name))
			if closed = c.Replaces && a.IsDir(); a.IsFile() && c.Mode&dfs.TypeMask == dfs.TypeFile { // an editor has saved it
				closed, err = closesFile(ctx, fs, a.Ino, c)
			}
		}
		if closed || a.Flags&dfs.FlagGuarded != 0 {
			name = cmp.Or(path.Join(in.shown, string(c.Name)), ".")
		}
		if errors.Is(err, dfs.ENOENT) || errors.Is(err, dfs.ESTALE) { // it was purged, and does not come back
			return nil
		}
		return err
	})
	return name, err
}

const rights = uint32(mirrorpb.Change_MODE | mirrorpb.Change_OWNER | mirrorpb.Change_XATTRS)

// closesFile reports whether a change takes a reader from a file, or a guest of its S3 ACL.
func closesFile(ctx context.Context, fs *client.FS, old dfs.Ino, c *mirrorpb.Change) (bool, error) {
	a, err := fs.GetAttr(ctx, old)
	xattr := func(name string) []byte {
		value, failure := fs.GetXattr(ctx, root, old, name)
		if !errors.Is(failure, dfs.ENODATA) {
			err = cmp.Or(err, failure)
		}
		return value
	}
	then, grants := access.Gate{Attr: a, ACL: xattr(dfs.XattrAccessACL)}, xattr(object.GrantsXattr)
	closed := access.NewFileReader(gateOf(c), then) != "" || grants != nil && !bytes.Equal(grants, xattrOf(c, object.GrantsXattr))
	return closed && err == nil, err
}

func gateOf(c *mirrorpb.Change) access.Gate {
	g := access.Gate{Attr: dfs.Attr{Mode: c.Mode, UID: c.Uid, GID: c.Gid}, ACL: xattrOf(c, dfs.XattrAccessACL)}
	if g.ACL != nil {
		g.Flags = dfs.FlagAccessACL
	}
	return g
}

func xattrOf(c *mirrorpb.Change, name string) []byte {
	for _, x := range c.Xattrs {
		if string(x.Name) == name {
			return x.Value
		}
	}
	return nil
}
