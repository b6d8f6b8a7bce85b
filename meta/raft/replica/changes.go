package replica

import (
	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// Changes lists what commands have changed about the places of chunks, so that its readers need not scan all rows.
type Changes struct {
	Chunks []dfs.ChunkID // records that were written or deleted; some more than once
	Groups []dfs.PG      // placement groups whose home was written
	Map    bool          // the epoch has changed
}

// Watch returns a table that notes in c what is written to t.
func (c *Changes) Watch(t meta.Table) meta.Table { return watched{t, c} }

// Empty reports whether nothing has changed.
func (c *Changes) Empty() bool { return len(c.Chunks) == 0 && len(c.Groups) == 0 && !c.Map }

type watched struct {
	meta.Table
	c *Changes
}

func (w watched) Set(k, v []byte) error {
	w.c.note(k)
	return w.Table.Set(k, v)
}

func (w watched) Delete(k []byte) error {
	w.c.note(k)
	return w.Table.Delete(k)
}

// Preload implements meta.Preloader.
func (w watched) Preload(keys [][]byte) error {
	if t, can := w.Table.(meta.Preloader); can {
		return t.Preload(keys)
	}
	return nil
}

func (c *Changes) note(k []byte) {
	switch k[0] {
	case row.KindChunk:
		c.Chunks = append(c.Chunks, dfs.ChunkID(row.Number(k, 0)))
	case row.KindHome:
		c.Groups = append(c.Groups, dfs.PG(row.Number(k, 0)))
	case row.KindCluster:
		c.Map = true
	}
}
