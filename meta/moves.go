package meta

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"dfs"
	"dfs/meta/row"
)

// Across a border, mv(1) copies a folder and removes it. Its user cannot tell that from a rename, and expects a private
// target to close the old versions too. So the copy becomes the heir of its source, as a restored folder does. The state
// knows the copy by its name: the same session has just been refused a rename to it. The copy of a file continues its
// source as a restored file does, so that a purge takes both.

// moveSlots bounds MoveTable, where a note stays if no copy follows. It has to last only until mv's next call.
const moveSlots = 1 << 16

// moveNote reads the entry for a name. If that is about this name, its value is the prefix, and then the source.
func (tx *tx) moveNote(dir *row.Inode, name string) (e Entry, prefix []byte, err error) {
	hash, prefix := tx.v.Hash(name), make([]byte, 0, 4*8)
	for _, n := range [...]uint64{uint64(tx.c.Session), uint64(dir.Ino), hash} {
		prefix = binary.BigEndian.AppendUint64(prefix, n)
	}
	if tx.memo.moves == nil {
		used := map[uint64]bool{}
		if err := tx.v.EachEntry(MoveTable, 0, func(e Entry) (bool, error) { used[e.Key] = true; return true, nil }); err != nil {
			return e, nil, err
		}
		tx.memo.moves = used
	}
	if e = (Entry{Table: MoveTable, Key: (hash + uint64(dir.Ino)) % moveSlots}); tx.memo.moves[e.Key] {
		e, err = tx.v.Entry(MoveTable, e.Key)
	}
	return e, prefix, err
}

func (tx *tx) followsMoves(in *row.Inode) bool {
	return (in.IsDir() || in.IsFile()) && tx.memo.level >= TrustLevel && (tx.memo.Newest() != 0 || tx.memo.Rules&dfs.RuleTrash != 0)
}

// expectCopy notes a rename that fails with EXDEV. It is the only row that a refused operation writes.
func (tx *tx) expectCopy(source, dir *row.Inode, name string) error {
	if !tx.followsMoves(source) {
		return nil
	}
	e, prefix, err := tx.moveNote(dir, name)
	e.Revision, e.Value = e.Revision+1, binary.BigEndian.AppendUint64(prefix, uint64(source.Ino))
	if err != nil {
		return err
	}
	tx.memo.moves[e.Key] = true
	return tx.putEntry(&e)
}

// inheritMoved makes a new inode the heir of the one that mv is copying to its name, if any.
func (tx *tx) inheritMoved(in, dir *row.Inode, name string) error {
	if !tx.followsMoves(in) {
		return nil
	}
	ino, err := tx.takeMoved(dir, name)
	if err != nil || ino == 0 {
		return err
	}
	source, err := tx.v.InodeRow(ino)
	if source == nil || source.Nlink == 0 && source.Trashed == 0 || source.Type() != in.Type() {
		return err
	}
	return cmp.Or(tx.inherit(in, source), tx.noteOrigin(in, source, dir, name))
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
