package meta

import (
	"errors"
	"fmt"

	"dfs"
	"dfs/meta/row"
)

// ReapMax is how many extents and xattrs a Reap command frees by default, and reapMost how many it may ask for.
const (
	ReapMax  = 1024
	reapMost = 1 << 16
)

func (o *Reap) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	left := int(min(o.ExtentsMax, reapMost))
	if left == 0 {
		left = ReapMax
	}
	var rep Reply
	for _, ino := range o.Inodes {
		k := row.Key1(row.KindOrphan, uint64(ino))
		b, err := tx.t.Get(k)
		if err != nil {
			return Reply{}, err
		}
		if b == nil {
			continue // reaped before, for instance by an earlier leader
		}
		in, err := tx.v.InodeRow(ino)
		if err != nil {
			return Reply{}, err
		}
		if in == nil {
			return Reply{}, fmt.Errorf("meta: orphan %d has no row", ino)
		}
		tx.read(in)
		n, done, err := tx.reap(in, left)
		if err != nil {
			return Reply{}, err
		}
		left -= n
		if !done {
			rep.More = true
			break
		}
		if err := tx.t.Delete(k); err != nil {
			return Reply{}, err
		}
		tx.counts.Orphans--
		rep.Reaped = append(rep.Reaped, ino)
	}
	return rep, nil
}

// reap frees at most limit extents and xattrs of an orphan, and the inode itself after the last one.
func (tx *tx) reap(in *row.Inode, limit int) (n int, done bool, err error) {
	if in.Alloc > 0 {
		if n, err = tx.reapExtents(in, limit); err != nil {
			return n, false, err
		}
	}
	if in.Alloc == 0 && in.XattrBytes > 0 {
		ino := uint64(in.Ino)
		m, err := tx.deleteSome(row.Key1(row.KindXattr, ino), row.After(row.KindXattr, ino), limit-n)
		if err != nil {
			return n, false, err
		}
		if m < limit-n {
			in.XattrBytes = 0
		}
		n += m
	}
	if in.Alloc > 0 || in.XattrBytes > 0 {
		return n, false, errors.Join(tx.recharge(in, in.Charge()), tx.t.Set(row.Key1(row.KindInode, uint64(in.Ino)), in.Encode(nil)))
	}
	tx.counts.Files--
	if err := tx.recharge(in, row.Charge{}); err != nil {
		return n, false, err
	}
	if IsProtected(in) { // it has gone with its volume, or was an empty bucket
		if err := tx.listProtected(in.Ino, false); err != nil {
			return n, false, err
		}
	}
	if in.IsDir() {
		if err := errors.Join(tx.keepRules(in), tx.endSubvolume(in), tx.dropHeir(in), tx.dropTrashRule(in.Ino)); err != nil {
			return n, false, err
		}
	}
	return n, true, tx.t.Delete(row.Key1(row.KindInode, uint64(in.Ino)))
}

// reapMark says that a body has no extent before an offset. The next Reap begins its search there, because the store
// passes deleted rows one by one. The result is the same without the mark.
type reapMark struct{ body, off uint64 }

func (tx *tx) reapExtents(in *row.Inode, limit int) (int, error) {
	if limit == 0 {
		return 0, nil
	}
	body, from := in.BodyOf(), uint64(0)
	if tx.memo.reaped.body == body {
		from = tx.memo.reaped.off
	}
	list, err := tx.extentsToReap(in, from, limit)
	if err != nil {
		return 0, err
	}
	if len(list) == 0 {
		return 0, fmt.Errorf("meta: inode %d has %d bytes in no extent", in.Ino, in.Alloc)
	}
	for _, e := range list {
		if err := tx.t.Delete(tx.extentKey(in, e.Off)); err != nil {
			return 0, err
		}
		if err := tx.live(e.Chunk, -int64(e.Len)); err != nil {
			return 0, err
		}
		in.Alloc -= uint64(e.Len)
		tx.counts.Bytes -= int64(e.Len)
	}
	tx.memo.reaped = reapMark{body, list[len(list)-1].End()}
	return len(list), nil
}

// extentsToReap returns at most limit extents of a file that has none before an offset.
func (tx *tx) extentsToReap(in *row.Inode, from uint64, limit int) (list []dfs.Extent, err error) {
	// Most files are one extent. Bloom filters help to find a row by its key, but a scan searches each level of the store.
	first, err := tx.t.Get(tx.extentKey(in, from))
	if err != nil {
		return nil, err
	}
	if first != nil {
		if e, err := row.DecodeExtent(from, first); err != nil || uint64(e.Len) == in.Alloc {
			return []dfs.Extent{e}, err
		}
	}
	body := in.BodyOf()
	err = tx.t.Scan(row.Key2(row.KindExtent, body, from), row.After(row.KindExtent, body), func(k, v []byte) (bool, error) {
		e, err := row.DecodeExtent(row.Number(k, 1), v)
		list = append(list, e)
		return len(list) < limit, err
	})
	return list, err
}
