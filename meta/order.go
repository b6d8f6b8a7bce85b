package meta

import (
	"cmp"
	"slices"
	"strings"

	"dfs"
	"dfs/meta/row"
	"dfs/object"
)

// The order index of a folder has a row for each name that is a part of keys, in the order of S3. Snapshots do not have it.

// Bounds of the order.
const (
	sortedMax = 1024    // names of a folder that needs no index
	orderStep = 2048    // names that one command adds
	orderDone = 1 << 56 // above all hashes
)

// Order adds the next names of a folder to its order index. Reply.More says that some are left.
type Order struct{ Folder dfs.Ino }

func (o *Order) apply(tx *tx) (Reply, error) {
	dir, err := tx.dir(o.Folder)
	if err = cmp.Or(err, tx.needOwn()); err != nil || dir.S3.Ordered == orderDone {
		return Reply{}, err
	}
	var names []row.Dentry
	from := row.Key2(row.KindDentry, uint64(dir.Ino), dir.S3.Ordered)
	dir.S3.Ordered, dir.Dirty, dir.InPlace = orderDone, true, true
	err = tx.t.Scan(from, row.After(row.KindDentry, uint64(dir.Ino)), func(k, b []byte) (bool, error) {
		if len(names) >= orderStep {
			dir.S3.Ordered = row.Number(k, 1)
			return false, nil
		}
		list, err := row.DecodeDentries(b)
		names = append(names, list...)
		return true, err
	})
	for _, e := range names {
		err = cmp.Or(err, tx.setOrder(dir.Ino, e, true))
	}
	return Reply{More: dir.S3.Ordered != orderDone}, err
}

// reorder follows a change of an entry, for S3. The command has read the folder.
func (tx *tx) reorder(b *bucket, e row.Dentry, there bool) error {
	if tx.memo.level < ObjectLevel {
		return nil
	}
	dir, err := tx.inode(dfs.Ino(row.Number(b.key[:], 0)))
	if dir != nil && there {
		err = cmp.Or(tx.noteEscaped(dir, e), tx.outdo(dir, e))
	}
	if err != nil || dir == nil || row.Number(b.key[:], 1) >= dir.S3.Ordered {
		return err
	}
	return tx.setOrder(dir.Ino, e, there)
}

func (tx *tx) setOrder(dir dfs.Ino, e row.Dentry, there bool) error {
	c, ok, err := ChildOf(e, tx.inode)
	switch {
	case !ok:
		return err
	case there:
		return tx.t.Set(c.Key(dir), row.EncodeNumber(nil, uint64(e.Ino)))
	}
	return tx.t.Delete(c.Key(dir))
}

// ChildOf returns an entry as a part of S3 keys. ok is false if no key leads through it.
func ChildOf(e row.Dentry, read func(dfs.Ino) (*row.Inode, error)) (c row.Child, ok bool, err error) {
	long := ""
	if object.IsHashed(e.Name) {
		in, err := read(e.Ino)
		if err != nil || in == nil {
			return c, false, err
		}
		long = in.S3.Long
	}
	if c.Ino = e.Ino; object.IsEscaped(e.Name) {
		c.Escaped = 1
	}
	c.Part, ok = object.PartOf(e.Name, e.Mode, long)
	return c, ok, nil
}

// indexed reports whether the view has a whole order index of a folder.
func (v View) indexed(dir *row.Inode) bool {
	return dir.S3.Ordered == orderDone && v.SnapshotNumber == 0
}

// children returns the next children of a folder in order, from a part on. It tries to return so many.
func (v View) children(dir *row.Inode, from string, wanted int) (list []row.Child, more bool, err error) {
	ino := uint64(dir.Ino)
	if v.indexed(dir) {
		err = v.Rows.Scan(append(row.Key1(row.KindOrder, ino), from...), row.After(row.KindOrder, ino), func(k, b []byte) (bool, error) {
			c, err := row.DecodeChild(k, b)
			list = append(list, c)
			return len(list) < wanted, err
		})
		return list, len(list) == wanted, err
	}
	keepFirst := func() {
		slices.SortFunc(list, func(a, b row.Child) int {
			return cmp.Or(strings.Compare(a.Part, b.Part), int(a.Escaped)-int(b.Escaped))
		})
		if len(list) > sortedMax {
			list, more = list[:sortedMax], true
		}
	}
	err = v.Rows.Scan(row.Key1(row.KindDentry, ino), row.After(row.KindDentry, ino), func(_, b []byte) (bool, error) {
		entries, err := row.DecodeDentries(b)
		for _, e := range entries {
			c, ok, readErr := ChildOf(e, v.InodeRow)
			if err = cmp.Or(err, readErr); ok && c.Part >= from && (!more || c.Part <= list[sortedMax-1].Part) {
				list = append(list, c)
			}
		}
		if len(list) >= 2*sortedMax {
			keepFirst()
		}
		return true, err
	})
	keepFirst()
	return list, more, err
}
