package meta

import (
	"fmt"
	"math/bits"

	"dfs"
	"dfs/meta/row"
	"dfs/meta/versions"
)

// firstRecord is where the first record of a fragment's file begins, after the file's header.
const firstRecord = dfs.PageBytes

func (o *Commit) apply(tx *tx) (Reply, error) {
	if err := tx.needSession(); err != nil {
		return Reply{}, err
	}
	for i := range o.Chunks {
		if stale, err := tx.commitChunk(&o.Chunks[i], tx.c.Session, false); err != nil || stale {
			return Reply{StaleMap: stale}, err
		}
	}
	var rep Reply
	files := make([]*row.Inode, len(o.Files))
	for i := range o.Files {
		f := &o.Files[i]
		in, err := tx.inode(f.Ino)
		if err != nil {
			return Reply{}, err
		}
		if in == nil {
			rep.Skipped = append(rep.Skipped, f.Ino)
			continue
		}
		files[i] = in
		tx.tally.Intents = tx.tally.Intents || f.Seq != 0
		if stale, err := tx.checkFile(f, in, tx.c.Session); err != nil || stale {
			return Reply{StaleMap: stale}, err
		}
	}
	for i := range o.Files {
		if files[i] == nil {
			continue
		}
		if err := tx.commitFile(&o.Files[i], files[i], tx.c.Session); err != nil {
			return Reply{}, err
		}
	}
	if len(files) == 1 && files[0] != nil {
		rep.Attr = tx.attr(files[0]).Attr
	}
	return rep, nil
}

// commitChunk notes how far a chunk is on disk. It reports stale when too few servers have the chunk by the present
// map, or when the chunk is gone. For few see Replay.
func (tx *tx) commitChunk(cc *ChunkCommit, owner dfs.SessionID, few bool) (stale bool, err error) {
	l := cc.Chunk.Layout()
	if !l.Valid() || len(cc.Servers) != l.Width() || cc.Committed > dfs.ChunkBytes || cc.Committed%dfs.PageBytes != 0 {
		return false, dfs.EINVAL
	}
	c, err := tx.chunk(cc.Chunk)
	if err != nil {
		return false, err
	}
	if c == nil {
		// A chunk takes a granted number when it gets its record. So a chunk whose record was dropped does not come
		// back, and is stale.
		if !tx.takeChunk(cc.Chunk.Seq()) {
			return true, nil
		}
		c = &row.ChunkState{Owner: owner, IsNew: true}
		tx.keepChunk(cc.Chunk, c)
	}
	if c.Owner != owner {
		return false, dfs.EINVAL
	}
	if cc.Committed > c.Committed {
		if c.Sealed {
			return false, dfs.EINVAL
		}
		least := l.MinWrite()
		if few {
			least = l.Data()
		}
		if stale, err := tx.present(cc, c, least); err != nil || stale {
			return stale, err
		}
		c.Committed = cc.Committed
	}
	c.Sealed = c.Sealed || cc.Sealed
	c.Dirty = true
	return false, nil
}

// present returns which fragments are there: those known before, and those that the client found on disk, on the
// server that has the position now. It reports stale when they are too few.
func (tx *tx) present(cc *ChunkCommit, c *row.ChunkState, least int) (stale bool, err error) {
	cl, err := tx.v.ClusterRow()
	if err != nil {
		return false, err
	}
	var mask uint32
	if c.Committed > 0 && c.Epoch == cl.Epoch {
		// Most commits have the same map as the one before, whose servers were compared then.
		for i, id := range cc.Servers {
			if id != 0 {
				mask |= 1 << i
			}
		}
		mask &= c.Present
	} else {
		home, acting, err := tx.v.acting(cc.Chunk.PG(cl.Buckets))
		if err != nil {
			return false, err
		}
		for i, id := range cc.Servers {
			if id != 0 && i < len(acting) && acting[i] == id {
				mask |= 1 << i
			}
		}
		if c.Committed > 0 {
			mask &= c.PresentNow(home)
		}
	}
	if bits.OnesCount32(mask) < least {
		return true, nil
	}
	c.Present, c.Epoch = mask, cl.Epoch
	return false, nil
}

// checkFile refuses what cannot belong to a file. It reports stale when a chunk is gone.
func (tx *tx) checkFile(f *FileCommit, in *row.Inode, owner dfs.SessionID) (stale bool, err error) {
	if !in.IsFile() {
		return false, dfs.EINVAL
	}
	if f.SizeMin > dfs.FileMax {
		return false, dfs.EFBIG
	}
	if f.Mtime.Nsec >= 1e9 || f.Ctime.Nsec >= 1e9 {
		return false, dfs.EINVAL
	}
	for i := range f.Extents {
		e := &f.Extents[i]
		c, err := tx.chunk(e.Chunk)
		if err != nil {
			return false, err
		}
		if c == nil {
			return true, nil
		}
		if c.Owner != owner {
			return false, dfs.EINVAL
		}
		if err := checkExtent(e, c.Committed); err != nil {
			return false, err
		}
	}
	return false, nil
}

// checkExtent refuses an extent with bytes outside the committed ones.
func checkExtent(e *dfs.Extent, committed uint32) error {
	if e.Off > dfs.FileMax || e.End() > dfs.FileMax {
		return dfs.EFBIG
	}
	k := uint64(e.Chunk.Layout().Data())
	fragment := (uint64(e.RecordLen) + k - 1) / k
	if e.Len == 0 || uint64(e.Start)+uint64(e.Len) > uint64(e.RecordLen) || fragment > dfs.FragmentBytes ||
		e.Record < firstRecord || e.Record%dfs.PageBytes != 0 || uint64(e.Record)+fragment > uint64(committed) {
		return dfs.EINVAL
	}
	return nil
}

// commitFile puts the extents into the file.
func (tx *tx) commitFile(f *FileCommit, in *row.Inode, owner dfs.SessionID) error {
	if f.Move {
		return tx.moveFile(f, in)
	}
	if len(f.Extents) > 0 || f.SizeMin > in.Size {
		if err := tx.keepBytes(in, versions.FirstByte(f.Extents), false); err != nil {
			return err
		}
		in.NewBytes()
	}
	if err := tx.grows(in); err != nil {
		return err
	}
	for i := 0; i < len(f.Extents); {
		e := f.Extents[i]
		for i++; i < len(f.Extents) && Joins(e, f.Extents[i]); i++ {
			e.Len += f.Extents[i].Len
		}
		if err := tx.write(in, e); err != nil {
			return fmt.Errorf("inode %d: %w", in.Ino, err)
		}
	}
	// As with any write, a changed program loses its set-id bits.
	if err := tx.dropXattr(in, dfs.XattrCapability); err != nil {
		return err
	}
	in.Writer = row.Writer{}
	if f.Seq != 0 {
		in.Writer = row.Writer{Session: owner, Seq: f.Seq}
	}
	in.Size = max(in.Size, f.SizeMin)
	if f.Mtime != (dfs.Time{}) {
		in.Mtime = f.Mtime
	}
	if f.KillSuid {
		in.KillSuid()
	}
	ctime := in.Ctime
	tx.change(in)
	if f.Ctime != (dfs.Time{}) {
		// Programs have already seen the time of the write, so writing back does not change it.
		in.Ctime = ctime
		if ctime.Compare(f.Ctime) < 0 {
			in.Ctime = f.Ctime
		}
	}
	return nil
}
