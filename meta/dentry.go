package meta

import (
	"slices"

	"dfs"
	"dfs/meta/row"
)

// bucket is the entries of a folder whose names have the same hash, which is nearly always one.
type bucket struct {
	key  [17]byte
	List []row.Dentry
}

// Bucket returns the entries of a folder whose names have the hash of this name.
func (v View) Bucket(parent dfs.Ino, name string) (*bucket, error) {
	b := &bucket{}
	k := row.AppendKey2(b.key[:0], row.KindDentry, uint64(parent), v.Hash(name))
	val, err := v.get(k)
	if err != nil || val == nil {
		return b, err
	}
	b.List, err = row.DecodeDentries(val)
	return b, err
}

// Find returns the position of a name in the bucket, or -1.
func (b *bucket) Find(name string) int {
	return slices.IndexFunc(b.List, func(e row.Dentry) bool { return e.Name == name })
}

// search finds a name in a folder that the caller may search. A removed folder that is still open has no names, and
// gets none.
func (tx *tx) search(dir *row.Inode, name string) (b *bucket, i int, err error) {
	if err := tx.v.May(dir, &tx.c.Cred, MayExec); err != nil {
		return nil, -1, err
	}
	if dir.Nlink == 0 {
		return nil, -1, dfs.ENOENT
	}
	if len(name) > dfs.NameMax {
		return nil, -1, dfs.ENAMETOOLONG
	}
	b, err = tx.v.Bucket(dir.Ino, name)
	if err != nil {
		return nil, -1, err
	}
	return b, b.Find(name), nil
}

// mayAdd checks whether the caller may add a name to the folder.
func (tx *tx) mayAdd(dir *row.Inode, b *bucket) error {
	if err := tx.v.May(dir, &tx.c.Cred, MayWrite|MayExec); err != nil {
		return err
	}
	if len(b.List) > row.SlotMax {
		return dfs.ENOSPC
	}
	return nil
}

// addName adds an entry. Its slot, and so its cookie, stays the same until it is removed.
func (tx *tx) addName(b *bucket, name string, in *row.Inode) error {
	e := row.Dentry{Name: name, Ino: in.Ino, Mode: in.Type()}
	i := 0
	for i < len(b.List) && b.List[i].Slot == e.Slot {
		e.Slot++
		i++
	}
	b.List = slices.Insert(b.List, i, e)
	tx.noteName(b, name, 0, in.Ino)
	if err := tx.saveBucket(b); err != nil {
		return err
	}
	if err := tx.reorder(b, e, true); err != nil {
		return err
	}
	return tx.addBacklink(b, in)
}

// setName makes an entry lead to another inode. Its cookie stays the same.
func (tx *tx) setName(b *bucket, i int, in *row.Inode) error {
	old := b.List[i]
	b.List[i].Ino, b.List[i].Mode = in.Ino, in.Type()
	tx.noteName(b, old.Name, old.Ino, in.Ino)
	if err := tx.saveBucket(b); err != nil {
		return err
	}
	if err := tx.reorder(b, old, false); err != nil {
		return err
	}
	if err := tx.reorder(b, b.List[i], true); err != nil {
		return err
	}
	if err := tx.dropBacklink(b, old.Ino); err != nil {
		return err
	}
	return tx.addBacklink(b, in)
}

func (tx *tx) removeName(b *bucket, i int) error {
	old := b.List[i]
	b.List = slices.Delete(b.List, i, i+1)
	tx.noteName(b, old.Name, old.Ino, 0)
	if err := tx.saveBucket(b); err != nil {
		return err
	}
	if err := tx.reorder(b, old, false); err != nil {
		return err
	}
	return tx.dropBacklink(b, old.Ino)
}

func (tx *tx) saveBucket(b *bucket) error {
	if len(b.List) == 0 {
		return tx.t.Delete(b.key[:])
	}
	return tx.t.Set(b.key[:], row.EncodeDentries(tx.value[:0], b.List))
}
