package meta

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"dfs"
	"dfs/meta/row"
	"dfs/meta/trail"
)

// Across a border, mv(1) copies a folder and removes it. Its user cannot tell that from a rename, and expects a private
// target to close the old versions too. So the copy becomes the heir of its source, as a restored folder does. The state
// knows the copy by its name: the same session has just been refused a rename to it.

// moveSlots bounds MoveTable, where a note stays if no copy follows. It has to last only until mv's next call.
const moveSlots = 1 << 16

// moveNote reads the entry for a name. If that is about this name, its value is the prefix, and then the source.
func (tx *tx) moveNote(dir *row.Inode, name string) (e Entry, prefix []byte, err error) {
	hash := tx.v.Hash(name)
	for _, n := range [...]uint64{uint64(tx.c.Session), uint64(dir.Ino), hash} {
		prefix = binary.BigEndian.AppendUint64(prefix, n)
	}
	e, err = tx.v.Entry(MoveTable, (hash+uint64(dir.Ino))%moveSlots)
	return e, prefix, err
}

func (tx *tx) followsMoves(in *row.Inode) bool {
	return in.IsDir() && tx.memo.level >= TrustLevel && tx.memo.Newest() != 0
}

// expectCopy notes a rename that fails with EXDEV. These are the only rows that a refused operation writes.
func (tx *tx) expectCopy(source, dir *row.Inode, name string) error {
	if source.IsFile() { // a purge of the new name has to find it
		return tx.changeTrail(source, func(t *trail.Trail, _ bool) (bool, error) {
			t.Drop(dir.Ino, name)
			return tx.addPlace(t, dir, name)
		})
	}
	if !tx.followsMoves(source) {
		return nil
	}
	e, prefix, err := tx.moveNote(dir, name)
	e.Revision, e.Value = e.Revision+1, binary.BigEndian.AppendUint64(prefix, uint64(source.Ino))
	return cmp.Or(err, tx.putEntry(&e))
}

// inheritMoved makes a new folder the heir of the one that mv is copying to its name, if any.
func (tx *tx) inheritMoved(in, dir *row.Inode, name string) error {
	if !tx.followsMoves(in) {
		return nil
	}
	ino, err := tx.takeMoved(dir, name)
	if err != nil || ino == 0 {
		return err
	}
	source, err := tx.v.InodeRow(ino)
	if source == nil || source.Nlink == 0 || !source.IsDir() {
		return err
	}
	return tx.inherit(in, source)
}

// takeMoved returns what is being moved to a name: the top of a tree by its note, and the rest by the source of its parent.
func (tx *tx) takeMoved(dir *row.Inode, name string) (dfs.Ino, error) {
	e, prefix, err := tx.moveNote(dir, name)
	if source, noted := bytes.CutPrefix(e.Value, prefix); noted && len(source) == 8 {
		return dfs.Ino(binary.BigEndian.Uint64(source)), tx.putEntry(&Entry{Table: e.Table, Key: e.Key})
	}
	if err != nil || dir.Descent.Source == 0 {
		return 0, err
	}
	above, err := tx.v.InodeRow(dir.Descent.Source)
	if above == nil || above.Area == dir.Area {
		return 0, err
	}
	source, err := tx.v.Lookup(dfs.Cred{Checked: true}, above.Ino, name)
	return source.Ino, FailureOf(err)
}
