package store

import (
	"bytes"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"dfs/meta"
)

// Batch is changes that become visible together. It reads its own writes. It is for one goroutine, and ends with
// Store.Commit or Close.
//
// Its rows wait in a map, because the commands of a batch write the same ones again and again: those of their folder
// and of their session. Pebble gets each row once, unless a search needs it earlier.
type Batch struct {
	reader
	committed reader // without the batch
	cursors   cursors
	batch     *pebble.Batch
	rows      map[string]*row // all that the batch has read or written by key
	blank     []row           // for further ones
	kinds     []kind
	bytes     int   // of all writes
	failed    error // see note
}

var (
	_ meta.Table     = (*Batch)(nil)
	_ meta.Preloader = (*Batch)(nil)
)

// row is a key as a batch sees it.
type row struct {
	key     string
	value   []byte // nil: there is no row
	written bool   // by the batch
	waits   bool   // Pebble's batch does not have it yet
}

// kind has the waiting rows whose keys begin with one byte.
type kind struct {
	first   byte
	waiting []*row
}

// Batch begins a batch over the present rows. Nothing else may commit before it does, so there is only one applier.
func (s *Store) Batch() *Batch {
	s.mu.RLock()
	defer s.mu.RUnlock()
	b := s.db.NewIndexedBatch()
	return &Batch{
		reader: reader{src: b, recent: &s.recent}, committed: reader{src: s.db}, cursors: cursors{db: s.db},
		batch: b, rows: make(map[string]*row, s.lastRows),
	}
}

// add notes a row that the batch has not met before.
func (b *Batch) add(key, value []byte) (r *row) {
	if len(b.blank) == 0 {
		b.blank = make([]row, min(8+len(b.rows), 256))
	}
	r, b.blank = &b.blank[0], b.blank[1:]
	r.key, r.value = string(key), value
	b.rows[r.key] = r
	return r
}

// Get implements meta.Reader.
func (b *Batch) Get(key []byte) ([]byte, error) {
	if r := b.rows[string(key)]; r != nil {
		return r.value, nil
	}
	if err := b.recent.probe(key, &b.committed); err != nil {
		return nil, b.note(err)
	}
	value, known := b.recent.get(key)
	if !known {
		stored, err := b.cursors.get(key) // b.rows has all that the batch has written
		if err != nil {
			return nil, b.note(err)
		}
		value = bytes.Clone(stored)
		b.recent.read.put(key, value)
	}
	return b.add(key, value).value, nil
}

// Preload implements meta.Preloader. It reads the keys in order, so each search goes on from the last one.
func (b *Batch) Preload(keys [][]byte) error {
	slices.SortFunc(keys, bytes.Compare)
	for _, key := range keys {
		if _, known := b.recent.get(key); known || b.rows[string(key)] != nil {
			continue
		}
		stored, err := b.cursors.get(key)
		if err != nil {
			return b.note(err)
		}
		b.add(key, bytes.Clone(stored))
	}
	return nil
}

// Scan implements meta.Reader.
func (b *Batch) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	if err := b.passRange(lo, hi); err != nil {
		return err
	}
	return b.note(b.reader.Scan(lo, hi, fn))
}

// Last implements meta.Reader.
func (b *Batch) Last(lo, hi []byte) (k, v []byte, err error) {
	if err := b.passRange(lo, hi); err != nil {
		return nil, nil, err
	}
	k, v, err = b.reader.Last(lo, hi)
	return k, v, b.note(err)
}

// note makes the commit fail if a read has met damage. A command that went on without that row would do something else
// than on the other masters.
func (b *Batch) note(err error) error {
	if err != nil && IsDamage(err) {
		b.failed = err
	}
	return err
}

// Set implements meta.Table.
func (b *Batch) Set(k, v []byte) error {
	b.write(k, append(make([]byte, 0, len(v)), v...))
	return nil
}

// Delete implements meta.Table.
func (b *Batch) Delete(k []byte) error {
	b.write(k, nil)
	return nil
}

func (b *Batch) write(key, value []byte) {
	r := b.rows[string(key)]
	if r == nil {
		r = b.add(key, nil)
	}
	r.value, r.written = value, true
	b.bytes += len(key) + len(value)
	if r.waits {
		return
	}
	r.waits = true
	first := firstByte(key)
	i := slices.IndexFunc(b.kinds, func(k kind) bool { return k.first == first })
	if i < 0 {
		i, b.kinds = len(b.kinds), append(b.kinds, kind{first: first})
	}
	b.kinds[i].waiting = append(b.kinds[i].waiting, r)
}

func firstByte[K string | []byte](key K) byte {
	if len(key) == 0 {
		return 0
	}
	return key[0]
}

// passRange gives Pebble the waiting rows that may be in [lo, hi).
func (b *Batch) passRange(lo, hi []byte) error { return b.pass(firstByte(lo), firstByte(hi)) }

// pass gives Pebble the waiting rows of some kinds. It sorts them, because Pebble finds the place of a key fastest
// right after the last one.
func (b *Batch) pass(first, last byte) (err error) {
	for i := range b.kinds {
		k := &b.kinds[i]
		if k.first < first || k.first > last {
			continue
		}
		slices.SortFunc(k.waiting, func(a, b *row) int { return strings.Compare(a.key, b.key) })
		for _, r := range k.waiting {
			b.key = append(append(b.key[:0], rowPrefix), r.key...)
			if r.waits = false; r.value == nil {
				err = b.batch.Delete(b.key, nil)
			} else {
				err = b.batch.Set(b.key, r.value, nil)
			}
			if err != nil {
				return err
			}
		}
		k.waiting = k.waiting[:0]
	}
	return nil
}

// remember notes the rows of a batch that was committed.
func (b *Batch) remember() {
	for _, r := range b.rows {
		if r.written {
			b.recent.put(r.key, r.value)
		}
	}
}

// Bytes returns the size of all keys and values that were written.
func (b *Batch) Bytes() int { return b.bytes }

// Close discards the batch.
func (b *Batch) Close() error {
	b.cursors.close()
	return b.batch.Close()
}
