package meta

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"dfs"
)

// A frame has the permissions of the folders above an area, as of a snapshot of that area. They decide who could reach the
// area then. It is a Reader of their inodes and access ACLs.
type frame []keyed

// frameAbove copies the folders above an area.
func (v View) frameAbove(area dfs.Ino) (f frame, err error) {
	in, err := v.stale(area)
	for err == nil && in.Ino != dfs.RootIno {
		if in, err = v.stale(in.parent); err != nil {
			break
		}
		bare := &inode{parent: in.parent, descent: in.descent, Attr: dfs.Attr{
			Mode: in.Mode, Nlink: in.Nlink, UID: in.UID, GID: in.GID, Layout: in.Layout, Flags: in.Flags & dfs.FlagAccessACL,
			Atime: in.Atime, Mtime: in.Mtime, Ctime: in.Ctime, Btime: in.Btime,
		}}
		if bare.Flags != 0 {
			k := xattrKey(in.Ino, dfs.XattrAccessACL)
			var row []byte
			row, err = v.r.Get(k)
			_, row = cutBorn(row)
			f, bare.XattrBytes = append(f, keyed{k, bytes.Clone(row)}), uint32(len(dfs.XattrAccessACL))+1
		}
		f = append(f, keyed{key1(kindInode, uint64(in.Ino)), bare.encode(nil)})
	}
	return f, err
}

func (f frame) append(b []byte) []byte {
	for _, r := range f {
		b = append(binary.AppendUvarint(b, uint64(len(r.k))), r.k...)
		b = append(binary.AppendUvarint(b, uint64(len(r.row))), r.row...)
	}
	return b
}

func readFrame(d *decoder) (f frame) {
	for len(d.Left) > 0 && d.Err == nil {
		f = append(f, keyed{[]byte(d.String(2 * dfs.NameMax)), []byte(d.String(2 * dfs.XattrMax))})
	}
	return f
}

// Get implements Reader.
func (f frame) Get(k []byte) ([]byte, error) {
	if i := slices.IndexFunc(f, func(r keyed) bool { return bytes.Equal(r.k, k) }); i >= 0 {
		return f[i].row, nil
	}
	return nil, nil
}

// within returns the rows with keys in [lo, hi), in order.
func (f frame) within(lo, hi []byte) frame {
	list := slices.DeleteFunc(slices.Clone(f), func(r keyed) bool { return bytes.Compare(r.k, lo) < 0 || bytes.Compare(r.k, hi) >= 0 })
	slices.SortFunc(list, func(a, b keyed) int { return bytes.Compare(a.k, b.k) })
	return list
}

// Scan implements Reader.
func (f frame) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	for _, r := range f.within(lo, hi) {
		if more, err := fn(r.k, r.row); err != nil || !more {
			return err
		}
	}
	return nil
}

// Last implements Reader.
func (f frame) Last(lo, hi []byte) (k, v []byte, err error) {
	if list := f.within(lo, hi); len(list) > 0 {
		k, v = list[len(list)-1].k, list[len(list)-1].row
	}
	return k, v, nil
}

// framed returns a folder of a snapshot's view, or of its frame. Its inode is nil if there is neither.
func (v View) framed(folder dfs.Ino) (version, error) {
	in, err := v.inode(folder)
	if in != nil || err != nil || v.scope == nil || v.scope.Area == 0 {
		return version{in, v}, err
	}
	n, frameErr := v.numbered(v.snapshot)
	v = View{r: n.frame, hash: v.hash}
	in, err = v.inode(folder)
	return version{in, v}, cmp.Or(err, frameErr)
}

// aboveTop returns the folder that was some steps above the area of a snapshot's view. If it was closed later, and today
// still knows that, it returns the closed version. It fails with ENOENT.
func (v View) aboveTop(steps uint32, today View) (version, error) {
	if v.scope == nil || v.scope.Area == 0 {
		return version{}, dfs.ENOENT
	}
	f, err := v.framed(v.scope.Area)
	for ; err == nil && f.inode != nil && f.Ino != dfs.RootIno && steps > 0; steps-- {
		f, err = v.framed(f.parent)
	}
	if err != nil || f.inode == nil || steps > 0 {
		return version{}, orVerdict(err, dfs.ENOENT)
	}
	last, err := today.latest(f.Ino)
	if err != nil || last.inode == nil || last.rows.snapshot != 0 && last.rows.snapshot < v.snapshot {
		return f, err
	}
	closed, err := f.closes(last)
	if closed {
		f = last
	}
	if isVerdict(err) { // the sweep has freed its ACL
		err = nil
	}
	return f, err
}
