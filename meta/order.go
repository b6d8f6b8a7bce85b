package meta

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strings"

	"dfs"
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
	if err = cmp.Or(err, tx.needOwn()); err != nil || dir.s3.ordered == orderDone {
		return Reply{}, err
	}
	var names []dentry
	from := key2(kindDentry, uint64(dir.Ino), dir.s3.ordered)
	dir.s3.ordered, dir.dirty, dir.inPlace = orderDone, true, true
	err = tx.t.Scan(from, after(kindDentry, uint64(dir.Ino)), func(k, b []byte) (bool, error) {
		if len(names) >= orderStep {
			dir.s3.ordered = number(k, 1)
			return false, nil
		}
		list, err := decodeDentries(b)
		names = append(names, list...)
		return true, err
	})
	for _, e := range names {
		err = cmp.Or(err, tx.setOrder(dir.Ino, e, true))
	}
	return Reply{More: dir.s3.ordered != orderDone}, err
}

// reorder follows a change of an entry, for S3. The command has read the folder.
func (tx *tx) reorder(b *bucket, e dentry, there bool) error {
	if tx.memo.level < ObjectLevel {
		return nil
	}
	dir, err := tx.inode(dfs.Ino(number(b.key[:], 0)))
	if dir != nil && there {
		err = cmp.Or(tx.noteEscaped(dir, e), tx.outdo(dir, e))
	}
	if err != nil || dir == nil || number(b.key[:], 1) >= dir.s3.ordered {
		return err
	}
	return tx.setOrder(dir.Ino, e, there)
}

func (tx *tx) setOrder(dir dfs.Ino, e dentry, there bool) error {
	c, ok, err := childOf(e, tx.inode)
	switch {
	case !ok:
		return err
	case there:
		return tx.t.Set(c.key(dir), encodeNumber(nil, uint64(e.ino)))
	}
	return tx.t.Delete(c.key(dir))
}

// child is an entry as a part of keys.
type child struct {
	part    string
	escaped byte // 1: its name is not the part, so it comes after a file with that name
	ino     dfs.Ino
}

func childOf(e dentry, read func(dfs.Ino) (*inode, error)) (c child, ok bool, err error) {
	long := ""
	if object.IsHashed(e.name) {
		in, err := read(e.ino)
		if err != nil || in == nil {
			return c, false, err
		}
		long = in.s3.long
	}
	if c.ino = e.ino; object.IsEscaped(e.name) {
		c.escaped = 1
	}
	c.part, ok = object.PartOf(e.name, e.mode, long)
	return c, ok, nil
}

func (c child) key(dir dfs.Ino) []byte {
	return append(append(key1(kindOrder, uint64(dir)), c.part...), 0, c.escaped)
}

func decodeChild(k, b []byte) (child, error) {
	if len(k) < 11 {
		return child{}, errors.New("meta: a row of an order index has an impossible key")
	}
	ino, err := decodeNumber("order", b)
	return child{string(k[9 : len(k)-2]), k[len(k)-1], dfs.Ino(ino)}, err
}

// indexed reports whether the view has a whole order index of a folder.
func (v View) indexed(dir *inode) bool { return dir.s3.ordered == orderDone && v.snapshot == 0 }

// children returns the next children of a folder in order, from a part on. It tries to return so many.
func (v View) children(dir *inode, from string, wanted int) (list []child, more bool, err error) {
	ino := uint64(dir.Ino)
	if v.indexed(dir) {
		err = v.r.Scan(append(key1(kindOrder, ino), from...), after(kindOrder, ino), func(k, b []byte) (bool, error) {
			c, err := decodeChild(k, b)
			list = append(list, c)
			return len(list) < wanted, err
		})
		return list, len(list) == wanted, err
	}
	keepFirst := func() {
		slices.SortFunc(list, func(a, b child) int { return cmp.Or(strings.Compare(a.part, b.part), int(a.escaped)-int(b.escaped)) })
		if len(list) > sortedMax {
			list, more = list[:sortedMax], true
		}
	}
	err = v.r.Scan(key1(kindDentry, ino), after(kindDentry, ino), func(_, b []byte) (bool, error) {
		entries, err := decodeDentries(b)
		for _, e := range entries {
			c, ok, readErr := childOf(e, v.inode)
			if err = cmp.Or(err, readErr); ok && c.part >= from && (!more || c.part <= list[sortedMax-1].part) {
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

// checkOrder looks for the row of each name that the order index of a folder must have.
func (c *checker) checkOrder(dir *inode) error {
	ino := uint64(dir.Ino)
	return c.v.r.Scan(key1(kindDentry, ino), key2(kindDentry, ino, dir.s3.ordered), func(_, b []byte) (bool, error) {
		entries, _ := decodeDentries(b) // readDentries reports it
		for _, e := range entries {
			if x, ok, _ := childOf(e, c.v.inode); ok {
				if row, err := c.v.r.Get(x.key(dir.Ino)); err != nil || !bytes.Equal(row, encodeNumber(nil, uint64(e.ino))) {
					c.ino(dir.Ino, "lacks %q in its order index", e.name)
					return false, err
				}
			}
		}
		return true, nil
	})
}

// readOrder looks for the name of each row of the order indexes.
func (c *checker) readOrder() {
	err := c.v.r.Scan(key0(kindOrder), key0(kindOrder+1), func(k, row []byte) (bool, error) {
		x, err := decodeChild(k, row)
		if err != nil {
			return false, err
		}
		dir, name := dfs.Ino(number(k, 0)), object.Name(x.part)
		if x.escaped != 0 {
			name = object.Escaped(x.part)
		}
		b, err := c.v.bucket(dir, name)
		if i := b.find(name); i < 0 || b.list[i].ino != x.ino {
			c.ino(dir, "has %q only in its order index", name)
		}
		return len(c.problems) < ProblemsMax, err
	})
	if err != nil {
		c.other("reading the order indexes: %v", err)
	}
}
