package meta

import (
	"bytes"

	"dfs"
	"dfs/meta/row"
)

// This file reads the rows of many names together. A search for one row costs as much as passing dozens in order, and the
// inodes of a folder mostly lie side by side. No result depends on what was read ahead.

// cachedRowsMax bounds a rowCache. It holds several pages of a listing.
const cachedRowsMax = 1 << 14

// rowCache has rows of inodes and names as one view has them; nil for a missing row.
type rowCache struct {
	snapshot uint64 // views of other snapshots, which derive from that view, pass it by
	rows     map[string][]byte
}

func (c *rowCache) put(k, stored []byte) []byte {
	if len(c.rows) >= cachedRowsMax {
		clear(c.rows)
	}
	stored = bytes.Clone(stored)
	c.rows[string(k)] = stored
	return stored
}

// Cached returns a view for a walk: it remembers the inodes and names that it has read last, and can read them ahead. One
// goroutine at a time may use it.
func (v View) Cached() View {
	if !v.caches() {
		v.cache = &rowCache{v.SnapshotNumber, map[string][]byte{}}
	}
	return v
}

func (v View) caches() bool { return v.cache != nil && v.cache.snapshot == v.SnapshotNumber }

// get reads the row of an inode or of a name.
func (v View) get(k []byte) ([]byte, error) {
	if !v.caches() {
		return v.Rows.Get(k)
	}
	if stored, known := v.cache.rows[string(k)]; known {
		return stored, nil
	}
	stored, err := v.Rows.Get(k)
	if err != nil {
		return nil, err
	}
	return v.cache.put(k, stored), nil
}

// ReadInodesAhead prepares a Cached view for reads of some inodes.
func (v View) ReadInodesAhead(inos []dfs.Ino) error {
	if !v.caches() {
		return nil
	}
	var buf [9]byte
	key := func(ino dfs.Ino) []byte { return row.AppendKey1(buf[:0], row.KindInode, uint64(ino)) }
	var unknown []dfs.Ino
	for _, ino := range inos {
		if _, known := v.cache.rows[string(key(ino))]; !known {
			unknown = append(unknown, ino)
		}
	}
	found := make(map[dfs.Ino]bool, len(unknown))
	err := EachOf(v.Rows.Scan, row.KindInode, unknown, func(ino dfs.Ino) uint64 { return uint64(ino) }, func(same []dfs.Ino, k, stored []byte) (bool, error) {
		found[same[0]] = true
		v.cache.put(k, stored)
		return true, nil
	})
	for _, ino := range unknown {
		if err == nil && !found[ino] {
			v.cache.put(key(ino), nil)
		}
	}
	return err
}

// ReadDirAhead prepares a Cached view for a page of ReadDir, and for lookups of those names.
func (v View) ReadDirAhead(folder dfs.Ino, cookie uint64, limit int) error {
	if !v.caches() {
		return nil
	}
	var inos []dfs.Ino
	err := v.Rows.Scan(row.Key2(row.KindDentry, uint64(folder), cookie>>row.SlotBits), row.After(row.KindDentry, uint64(folder)), func(k, stored []byte) (bool, error) {
		list, err := row.DecodeDentries(v.cache.put(k, stored))
		for _, e := range list {
			inos = append(inos, e.Ino)
		}
		return len(inos) <= limit, err
	})
	if err != nil {
		return err
	}
	return v.ReadInodesAhead(inos)
}

// Preloader is a Table that reads many rows faster together than one by one.
type Preloader interface {
	// Preload prepares for Get of some keys. It may reorder them.
	Preload(keys [][]byte) error
}

// preload prepares for a command that reads many names with their inodes.
func (tx *tx) preload(entries []Entrance) error {
	t, can := tx.plain().(Preloader)
	if !can || len(entries) == 0 {
		return nil
	}
	keys := make([][]byte, 0, 2*len(entries))
	for _, e := range entries {
		keys = append(keys, row.Key1(row.KindInode, uint64(e.Ino)), row.Key2(row.KindDentry, uint64(e.Folder), tx.v.Hash(e.Name)))
	}
	return t.Preload(keys)
}
