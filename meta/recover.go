package meta

import (
	"bytes"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/internal/protocol/format"
	"dfs/meta/row"
)

// Recover copies an inode of a snapshot, with its xattrs and extents and without its bytes or entries. The copy gets a
// name that is free. With Into, it is an inode that exists: a folder, or a file for which Reply.More said that extents are missing.
type Recover struct {
	From   dfs.Ino // hidden
	Folder dfs.Ino
	Name   string
	Into   dfs.Ino
	Above  uint32 // copy instead the folder that was so many steps above the subvolume of From's snapshot
}

// source reads the old inode, with the permissions of its time.
func (o *Recover) source(v View) (View, *row.Inode, error) {
	if !o.From.InSnapshot() || isLink(o.From) {
		return v, nil, dfs.EINVAL
	}
	old, _, err := v.Behind(o.From)
	if err != nil {
		return v, nil, err
	}
	if old.today = nil; o.Above != 0 {
		folder, err := old.aboveTop(o.Above, v)
		return folder.Rows, folder.Inode, err
	}
	from, err := old.ExistingInode(o.From.Real())
	return old, from, err
}

// apply and query.IsRestored must agree on what a folder gets.
func (o *Recover) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	old, from, err := o.source(tx.v)
	if err != nil {
		return Reply{}, err
	}
	in, err := o.target(tx, from, old.SnapshotNumber)
	if err != nil {
		return Reply{}, err
	}
	if err := tx.copyXattrs(old, from, in); err != nil {
		return Reply{}, err
	}
	in.Mode, in.UID, in.GID = from.Mode, from.UID, from.GID
	if in.IsDir() && tx.memo.level >= format.RestoredRules {
		in.Layout = from.Layout
	}
	most := extentsEach
	if tx.memo.level >= format.ShortRecovery {
		most = StepMax
	}
	extents, more, err := old.ExtentsOf(from, in.Size, most)
	if err != nil {
		return Reply{}, err
	}
	if err := tx.fill(in, extents); err != nil {
		return Reply{}, err
	}
	if !more && !in.IsDir() {
		in.Size = from.Size
	}
	if !more {
		in.Atime, in.Mtime = from.Atime, from.Mtime
	}
	in.NewBytes()
	if !more {
		in.S3.Digest, in.S3.Implied, in.S3.Kept = from.S3.Digest, from.S3.Implied, from.S3.Kept
	}
	if !more && in.IsFile() && tx.memo.level >= format.RestoredContent {
		in.Original = from.Content()
	}
	tx.change(in)
	rep := tx.attr(in)
	rep.More = more
	return rep, nil
}

// target reads or makes the inode that becomes the copy.
func (o *Recover) target(tx *tx, from *row.Inode, snapshot uint64) (*row.Inode, error) {
	if o.Into != 0 {
		in, err := tx.stale(o.Into)
		if err != nil {
			return nil, err
		}
		if in.Type() != from.Type() || !in.IsDir() && !in.IsFile() {
			return nil, dfs.EINVAL
		}
		if err := tx.keepBytes(in, in.Size, false); err != nil {
			return nil, err
		}
		return in, tx.inheritFilled(in, from, snapshot)
	}
	parent, b, err := tx.freeName(o.Folder, o.Name, from.IsDir())
	if err != nil {
		return nil, err
	}
	ino, err := tx.nextIno()
	if err != nil {
		return nil, err
	}
	in := tx.newInode(ino, from.Mode)
	in.Rdev, in.Layout, in.Area, in.Target = from.Rdev, from.Layout, parent.Area, from.Target
	in.S3 = from.S3.Copied()
	tx.created(in)
	if err := tx.inherit(in, from, snapshot); err != nil {
		return nil, err
	}
	if err := tx.noteOrigin(in, from, parent, o.Name, false); err != nil {
		return nil, err
	}
	if err := tx.inheritRules(in, from); err != nil {
		return nil, err
	}
	return in, tx.giveName(in, parent, b, o.Name)
}

// freeName finds the place for a new name in a folder.
func (tx *tx) freeName(folder dfs.Ino, name string, isDir bool) (*row.Inode, *bucket, error) {
	if err := checkName(name); err != nil {
		return nil, nil, err
	}
	parent, err := tx.dir(folder)
	if err != nil {
		return nil, nil, err
	}
	b, i, err := tx.search(parent, name)
	switch {
	case err != nil:
		return nil, nil, err
	case i >= 0 || isDot(name):
		return nil, nil, dfs.EEXIST
	case isDir && parent.Nlink >= dfs.LinkMax:
		return nil, nil, dfs.EMLINK
	}
	return parent, b, tx.mayAdd(parent, b)
}

// giveName gives an inode its only name, at the place that freeName has found.
func (tx *tx) giveName(in, parent *row.Inode, b *bucket, name string) error {
	if in.Nlink = 1; in.IsDir() {
		in.Nlink, in.Parent = 2, parent.Ino
	}
	tx.changeDir(parent, 1, isDir(in))
	return tx.addName(b, name, in)
}

// copyXattrs replaces the xattrs of an inode by those of an old one.
func (tx *tx) copyXattrs(old View, from, to *row.Inode) error {
	if to.XattrBytes > 0 {
		if err := tx.deleteRows(row.Key1(row.KindXattr, uint64(to.Ino)), row.After(row.KindXattr, uint64(to.Ino))); err != nil {
			return err
		}
	}
	to.XattrBytes, to.Flags = from.XattrBytes, from.Flags&^access.Protections // as with cp -a, a copy is not protected
	if from.XattrBytes == 0 {
		return nil
	}
	var rows []row.Keyed
	err := old.Rows.Scan(row.Key1(row.KindXattr, uint64(from.Ino)), row.After(row.KindXattr, uint64(from.Ino)), func(k, b []byte) (bool, error) {
		_, plain := row.CutBorn(b)
		rows = append(rows, row.Keyed{K: row.XattrKey(to.Ino, string(k[9:])), Row: bytes.Clone(plain)})
		return true, nil
	})
	if err != nil {
		return err
	}
	for _, r := range rows {
		if err := tx.listRestoring(r.K); err != nil {
			return err
		}
		if err := tx.t.Set(r.K, r.Row); err != nil {
			return err
		}
	}
	return nil
}
