package meta

import (
	"cmp"
	"fmt"
	"slices"

	"dfs"
	"dfs/internal/base/invariant"
	"dfs/internal/protocol/format"
	"dfs/meta/row"
)

// Reader is an ordered table of keys and values, as it is at one moment.
//
// Returned slices belong to the table: the caller does not change them, and does not keep them beyond its next
// call. An error means that the store is broken.
type Reader interface {
	// Get returns the value of key; nil, nil when the key is absent. No value is empty, because each begins with
	// the version of its format.
	Get(key []byte) ([]byte, error)
	// Scan calls fn for each key in [lo, hi) in ascending order, until fn returns false or an error. fn may read
	// the table, and must not write to it.
	Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error
	// Last returns the greatest key in [lo, hi) and its value; nil, nil, nil when
	// there is none.
	Last(lo, hi []byte) (k, v []byte, err error)
}

// Table is a Reader that can be written to, and that reads its own writes. It copies its arguments.
type Table interface {
	Reader
	Set(k, v []byte) error
	Delete(k []byte) error // does nothing for an absent key
}

// tx is one command while it is carried out. Inodes and chunks change in memory, and flush writes them if the
// command is not refused. Other rows, and the memo, stay as the operation leaves them, even after a refusal. So an operation
// writes them only when nothing can refuse it any more. Any error that is no dfs.Errno stops the master.
type tx struct {
	t      Table
	keeper *keeper // t while there are snapshots, else nil
	memo   *Memo
	notes  *Notes // nil: the command makes no events
	v      View   // of t
	c      *Command
	tally  *row.Tally // of the command's session; nil for commands of the masters
	counts row.Counts // what the command adds to the counters

	inodes  []*row.Inode // read so far, in order
	byIno   map[dfs.Ino]*row.Inode
	chunks  map[dfs.ChunkID]*row.ChunkState
	orphans []dfs.Ino // inodes that lost their last link
	trashed dfs.Use   // see Reply.TrashGrowth
	outdoes *Entrance // see Reply.Outdoes
	vacated []vacated
	doomed  *row.Inode        // the current version that the command removes for good
	growth  Growth            // what the command adds to quotas
	history map[dfs.Ino]int64 // what it adds to the bytes of old extents, by subvolume

	spare []row.Inode // see blankInode
	key   [32]byte
	value [512]byte
}

// workspace is the memory that nearly each command needs. One command after the other uses it, so nothing that outlives a
// command may point into it.
type workspace struct {
	tx      tx
	command Command
	keeper  keeper
	kept    [256]byte // keeper.value
	inodes  [4]row.Inode
	list    [inodesLinear]*row.Inode
}

func (m *Memo) takeWorkspace() (w *workspace) {
	if w, m.idle = m.idle, nil; w == nil {
		w = new(workspace)
	}
	return w
}

func (m *Memo) keepWorkspace(w *workspace) { *w, m.idle = workspace{}, w }

// blankInode returns memory for an inode, until the command ends.
func (tx *tx) blankInode() (in *row.Inode) {
	if len(tx.spare) == 0 {
		return new(row.Inode)
	}
	in, tx.spare = &tx.spare[0], tx.spare[1:]
	return in
}

// inodesLinear is how many inodes are searched one by one, before a map replaces the search. Only large commits
// have more.
const inodesLinear = 8

// inode reads an inode; nil when there is none. It returns the same value for the same number, so that an operation
// with one folder as both parents sees its own changes.
func (tx *tx) inode(ino dfs.Ino) (*row.Inode, error) {
	if in := tx.loaded(ino); in != nil {
		return in, nil
	}
	in, err := tx.v.inodeIn(tx.blankInode, ino)
	if err == nil && in != nil && tx.tally != nil && tx.tally.Area != 0 {
		err = tx.v.Within(tx.tally.Area).Visible(in)
	}
	if err != nil {
		return nil, err
	}
	if in != nil {
		tx.read(in)
		tx.keep(in)
		err = tx.noteFolder(in)
	}
	return in, err
}

// loaded returns an inode that the command has read or made, or nil.
func (tx *tx) loaded(ino dfs.Ino) *row.Inode {
	if tx.byIno != nil {
		return tx.byIno[ino]
	}
	for _, in := range tx.inodes {
		if in.Ino == ino {
			return in
		}
	}
	return nil
}

// read notes what snapshots and quotas have to know of an inode before it changes.
func (tx *tx) read(in *row.Inode) {
	in.Charged = in.Charge()
	tx.keeper.noteNameless(in)
}

// keep adds an inode to those that flush writes if they are dirty.
func (tx *tx) keep(in *row.Inode) {
	tx.inodes = append(tx.inodes, in)
	if tx.byIno == nil && len(tx.inodes) > inodesLinear {
		tx.byIno = make(map[dfs.Ino]*row.Inode, 2*len(tx.inodes))
		for _, in := range tx.inodes {
			tx.byIno[in.Ino] = in
		}
	} else if tx.byIno != nil {
		tx.byIno[in.Ino] = in
	}
}

// stale reads an inode that the caller knows by number. It fails with ESTALE when the inode is gone, and Linux then
// looks the path up again.
func (tx *tx) stale(ino dfs.Ino) (*row.Inode, error) {
	in, err := tx.inode(ino)
	if err == nil && in == nil {
		err = dfs.ESTALE
	}
	return in, err
}

// dir reads a folder for a change of its names.
func (tx *tx) dir(ino dfs.Ino) (*row.Inode, error) {
	in, err := tx.inode(ino)
	if err != nil {
		return nil, err
	}
	return in, checkDir(in)
}

// change marks an inode as changed now.
func (tx *tx) change(in *row.Inode) {
	in.Changed(tx.c.Time)
	in.Dirty, in.Touched = true, true
}

// changeDir marks a folder as changed, with the changes of its numbers of entries and subfolders.
func (tx *tx) changeDir(in *row.Inode, entries, dirs int) {
	in.EntriesChanged(tx.c.Time, entries, dirs)
	in.Dirty = true
	if invariant.On {
		invariant.Check(int64(in.Size) >= 0 && in.Nlink >= 2, "meta: folder %d with %d entries and nlink %d", in.Ino, in.Size, in.Nlink)
	}
}

// dropLink removes a name of an inode in a folder; a folder has only one. An inode without names goes to the trash, or
// becomes an orphan, which the leader reaps when no session has it open.
func (tx *tx) dropLink(in, dir *row.Inode, name string) error {
	kept, err := tx.keepUnlinked(in, dir, name)
	in.DropLink(tx.c.Time)
	if in.Dirty = true; err != nil || in.Nlink > 0 {
		return err
	}
	if in.LastIn = tx.memo.Newest(); kept {
		return nil
	}
	if err := cmp.Or(tx.markHiding(in), tx.noteRemoval(in, dir, name)); err != nil {
		return err
	}
	if trashed, err := tx.trash(in, dir, name); trashed || err != nil {
		return err
	}
	tx.uncountKept(in)
	return tx.orphan(in.Ino)
}

// orphan adds the row that makes an inode an orphan.
func (tx *tx) orphan(ino dfs.Ino) error {
	tx.orphans = append(tx.orphans, ino)
	tx.counts.Orphans++
	return tx.t.Set(row.Key1(row.KindOrphan, uint64(ino)), row.Marker)
}

// awaitName lets a new file get its name later. Until then it knows its folder, so that a conversion finds it.
func (tx *tx) awaitName(in, folder *row.Inode) {
	if in.Flags |= dfs.FlagTmpfile; tx.memo.level >= format.NamelessParents {
		in.Parent = folder.Ino
	}
}

// adopt makes an inode that was created without a name no orphan any more.
func (tx *tx) adopt(in *row.Inode) error {
	if in.Flags&dfs.FlagTmpfile != 0 {
		in.Flags, in.Parent = in.Flags&^dfs.FlagTmpfile, 0
	}
	tx.keeper.noteNamed(in)
	tx.counts.Orphans--
	return tx.t.Delete(row.Key1(row.KindOrphan, uint64(in.Ino)))
}

// chunk reads a chunk's record; nil when there is none.
func (tx *tx) chunk(id dfs.ChunkID) (*row.ChunkState, error) {
	if c := tx.chunks[id]; c != nil {
		return c, nil
	}
	c, err := tx.v.chunk(id)
	if c == nil || err != nil {
		return nil, err
	}
	tx.keepChunk(id, c)
	return c, nil
}

func (tx *tx) keepChunk(id dfs.ChunkID, c *row.ChunkState) {
	if tx.chunks == nil {
		tx.chunks = make(map[dfs.ChunkID]*row.ChunkState)
	}
	tx.chunks[id] = c
}

// live changes the number of bytes of a chunk that extents use.
func (tx *tx) live(id dfs.ChunkID, n int64) error {
	c, err := tx.chunk(id)
	if err != nil {
		return err
	}
	if c == nil {
		return fmt.Errorf("meta: an extent refers to chunk %s, which has no record", id)
	}
	if n < 0 && c.Live < uint64(-n) {
		return fmt.Errorf("meta: chunk %s has %d live bytes, %d are to be taken away", id, c.Live, -n)
	}
	c.Live += uint64(n)
	c.Dirty = true
	return nil
}

// flush writes the inodes and chunks that the operation changed.
func (tx *tx) flush() error {
	for _, in := range tx.inodes {
		if !in.Dirty {
			continue
		}
		tx.settleWritten(in)
		k := row.AppendKey1(tx.key[:0], row.KindInode, uint64(in.Ino))
		set := tx.t.Set
		if in.InPlace && tx.keeper != nil {
			set = tx.keeper.replace
		}
		if err := set(k, in.Encode(tx.value[:0])); err != nil {
			return err
		}
		if err := tx.recharge(in, in.Charge()); err != nil {
			return err
		}
	}
	if err := tx.flushHistory(); err != nil {
		return err
	}
	if err := tx.flushQuotas(); err != nil {
		return err
	}
	if len(tx.chunks) > 0 {
		return tx.flushChunks()
	}
	return nil
}

// flushChunks writes chunk records and the rows that list the droppable and the
// unsealed ones.
func (tx *tx) flushChunks() error {
	ids := make([]dfs.ChunkID, 0, len(tx.chunks))
	for id, c := range tx.chunks {
		if c.Dirty {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	for _, id := range ids {
		c := tx.chunks[id]
		tx.noteShared(c)
		if err := tx.t.Set(row.Key1(row.KindChunk, uint64(id)), c.Encode(tx.value[:0])); err != nil {
			return err
		}
		if err := tx.mark(row.Key1(row.KindDroppable, uint64(id)), c.Droppable, c.Sealed && c.Live == 0); err != nil {
			return err
		}
		if err := tx.mark(row.Key2(row.KindUnsealed, uint64(c.Owner), uint64(id)), c.Unsealed, !c.Sealed); err != nil {
			return err
		}
		if c.IsNew {
			tx.counts.Records++
			if err := tx.countGroup(id, 1); err != nil {
				return err
			}
		}
	}
	return nil
}

// mark adds or removes a row whose key has all the information.
func (tx *tx) mark(k []byte, is, want bool) error {
	switch {
	case want && !is:
		return tx.t.Set(k, row.Marker)
	case is && !want:
		return tx.t.Delete(k)
	}
	return nil
}

// countGroup adds n to the number of chunk records in the chunk's placement group.
func (tx *tx) countGroup(id dfs.ChunkID, n int64) error {
	cl, err := tx.v.ClusterRow()
	if err != nil {
		return err
	}
	if half, is := NewHalf(id, cl.Buckets); is && id <= tx.memo.split {
		if err := tx.addToGroup(half, n); err != nil {
			return err
		}
	}
	return tx.addToGroup(id.PG(cl.Buckets), n)
}

func (tx *tx) addToGroup(pg dfs.PG, n int64) error {
	had, err := tx.v.GroupChunks(pg)
	if err != nil {
		return err
	}
	k := row.Key1(row.KindGroup, uint64(pg))
	if had+uint64(n) == 0 {
		return tx.t.Delete(k)
	}
	return tx.t.Set(k, row.EncodeNumber(nil, had+uint64(n)))
}
