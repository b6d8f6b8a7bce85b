package meta

import (
	"dfs"
	"dfs/meta/row"
	"dfs/meta/versions"
)

// apply changes at most extentsEach extents. Reply.More says that there are more, and that the same command
// continues.
func (o *Fallocate) apply(tx *tx) (Reply, error) {
	in, err := tx.stale(o.Ino)
	if err != nil {
		return Reply{}, err
	}
	holes, err := o.check(in)
	if err != nil {
		return Reply{}, err
	}
	end := o.Off + o.Len
	changes := o.Mode&dfs.FallocKeepSize == 0 && end > in.Size
	if holes && (versions.IsSettled(in) || in.S3.DigestRow || in.S3.Versioned) {
		err = tx.v.eachRowIn(in, o.Off, end, func(dfs.Extent) bool { changes = true; return false })
	}
	if err == nil && changes {
		err = tx.keepBytes(in, o.Off, false)
	}
	if err != nil {
		return Reply{}, err
	}
	var rep Reply
	size, alloc := in.Size, in.Alloc
	if holes {
		to, err := tx.v.bound(in, o.Off, end)
		if err != nil {
			return Reply{}, err
		}
		if err := tx.cut(in, o.Off, to); err != nil {
			return Reply{}, err
		}
		rep.More = to < end
	}
	if o.Mode&dfs.FallocKeepSize == 0 {
		in.Size = max(in.Size, end)
	}
	if in.Size != size || in.Alloc != alloc {
		in.NewBytes()
	}
	if err := tx.written(in); err != nil {
		return Reply{}, err
	}
	rep.Attr = tx.attr(in).Attr
	return rep, nil
}

// check refuses what fallocate(2) refuses, and reports whether the command removes bytes.
func (o *Fallocate) check(in *row.Inode) (holes bool, err error) {
	switch end := o.Off + o.Len; {
	case !in.IsFile():
		return false, dfs.ENODEV
	case o.Len == 0 || end < o.Off:
		return false, dfs.EINVAL
	case end > dfs.FileMax:
		return false, dfs.EFBIG
	}
	switch o.Mode {
	case 0, dfs.FallocKeepSize:
		return false, nil
	case dfs.FallocPunchHole | dfs.FallocKeepSize, dfs.FallocZeroRange, dfs.FallocZeroRange | dfs.FallocKeepSize:
		return true, nil
	}
	return false, dfs.EOPNOTSUPP
}

// extentsEach is how many extents one command changes at most. The leader proposes smaller ones: see Steps.
const extentsEach = 4096

// bound shortens [off, end) so that it has at most extentsEach extents.
func (v View) bound(in *row.Inode, off, end uint64) (uint64, error) {
	if in.Alloc == 0 {
		return end, nil
	}
	n := 0
	err := v.Rows.Scan(row.Key2(row.KindExtent, in.BodyOf(), off), row.Key2(row.KindExtent, in.BodyOf(), end), func(k, _ []byte) (bool, error) {
		if n++; n > extentsEach {
			end = row.Number(k, 1)
		}
		return n <= extentsEach, nil
	})
	return end, err
}

// written notes that the caller has just written to a file.
func (tx *tx) written(in *row.Inode) error {
	in.Writer = row.Writer{}
	in.Mtime = tx.c.Time
	if tx.c.Cred.UID != 0 {
		in.KillSuid()
	}
	if err := tx.dropXattr(in, dfs.XattrCapability); err != nil {
		return err
	}
	tx.change(in)
	return nil
}
