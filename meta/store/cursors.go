package store

import "github.com/cockroachdb/pebble/v2"

// cursors reads committed rows by their keys, for one batch. Pebble's Get finds the table of each level anew, and searches
// its index. An iterator keeps both, and the commands of a batch read neighbours: the names of a folder, or inodes that were
// made together. Each kind of row has its own iterator, because a command reads several kinds in turn.
type cursors struct {
	db   *pebble.DB
	open []cursor
	key  []byte // reused for the prefixed key
}

type cursor struct {
	kind byte
	it   *pebble.Iterator
}

// get returns the value of a key, or nil. It is valid until the next call.
func (c *cursors) get(key []byte) ([]byte, error) {
	it, err := c.of(firstByte(key))
	if err != nil {
		return nil, err
	}
	if c.key = prefixed(c.key, key); !it.SeekPrefixGE(c.key) {
		return nil, it.Error()
	}
	return it.ValueAndErr()
}

func (c *cursors) of(kind byte) (*pebble.Iterator, error) {
	for _, open := range c.open {
		if open.kind == kind {
			return open.it, nil
		}
	}
	it, err := c.db.NewIter(nil)
	if err == nil {
		c.open = append(c.open, cursor{kind, it})
	}
	return it, err
}

func (c *cursors) close() {
	for _, open := range c.open {
		_ = open.it.Close() // repeats an error that get has returned
	}
	c.open = nil
}
