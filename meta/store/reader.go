package store

import (
	"bytes"
	"errors"
	"io"

	"github.com/cockroachdb/pebble/v2"

	"dfs/meta"
)

// source is the methods that reader uses of a pebble.DB or an indexed pebble.Batch.
type source interface {
	Get(key []byte) ([]byte, io.Closer, error)
	NewIter(*pebble.IterOptions) (*pebble.Iterator, error)
}

// reader is a meta.Reader over Pebble. It is for one goroutine.
type reader struct {
	src    source
	held   io.Closer // keeps the last value that Get returned
	key    []byte    // reused for the prefixed key
	recent *recent   // may be nil
	passed afterScan // likewise
}

// afterScan gets the iterator and the bounds of a scan that has ended.
type afterScan func(it *pebble.Iterator, lo, hi []byte)

var _ meta.Reader = (*reader)(nil)

func prefixed(dst, key []byte) []byte { return append(append(dst[:0], rowPrefix), key...) }

func (r *reader) close() {
	if r.held != nil {
		_ = r.held.Close() // of a value: never fails
		r.held = nil
	}
}

// Get implements meta.Reader.
func (r *reader) Get(key []byte) ([]byte, error) {
	if value, known := r.recent.get(key); known {
		return value, nil
	}
	r.close()
	r.key = prefixed(r.key, key)
	v, closer, err := r.src.Get(r.key)
	if err != nil && !errors.Is(err, pebble.ErrNotFound) {
		return nil, err
	}
	if r.held = closer; r.recent != nil {
		r.recent.read.put(key, v)
	}
	return v, nil
}

// Scan implements meta.Reader.
func (r *reader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) (err error) {
	it, err := r.iter(lo, hi)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	if r.passed != nil {
		defer r.passed(it, lo, hi)
	}
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		if err != nil {
			return err
		}
		if more, err := fn(it.Key()[1:], v); err != nil || !more {
			return err
		}
	}
	return it.Error()
}

// Last implements meta.Reader.
func (r *reader) Last(lo, hi []byte) (k, v []byte, err error) {
	it, err := r.iter(lo, hi)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	if !it.Last() {
		return nil, nil, it.Error()
	}
	if v, err = it.ValueAndErr(); err != nil {
		return nil, nil, err
	}
	return bytes.Clone(it.Key()[1:]), bytes.Clone(v), nil
}

// iter returns an iterator over [lo, hi). It copies the bounds, because fn of Scan may read.
func (r *reader) iter(lo, hi []byte) (*pebble.Iterator, error) {
	return r.src.NewIter(&pebble.IterOptions{LowerBound: prefixed(nil, lo), UpperBound: prefixed(nil, hi)})
}
