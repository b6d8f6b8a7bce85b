package store

import (
	"bytes"
	"hash/maphash"
	"sync/atomic"
)

// Bounds of lastRead.
const (
	lastReadRows     = 1024
	lastReadRowBytes = 4 << 10 // of a row's key and value
)

// lastRead remembers rows that were just read from Pebble, also missing ones. Each request reads some rows that rarely
// change, such as those of its path. And the leader reads the rows of a command before the command does.
//
// A row has one slot, by its hash, so readers need no lock. No commit may run during a call of put.
type lastRead [lastReadRows]atomic.Pointer[readRow]

type readRow struct {
	key   string
	value []byte // nil: there is no row
}

var lastReadSeed = maphash.MakeSeed()

func (l *lastRead) get(key []byte) (value []byte, known bool) {
	if r := l[maphash.Bytes(lastReadSeed, key)%lastReadRows].Load(); r != nil && r.key == string(key) {
		return r.value, true
	}
	return nil, false
}

func (l *lastRead) put(key, value []byte) {
	if len(key)+len(value) <= lastReadRowBytes {
		l[maphash.Bytes(lastReadSeed, key)%lastReadRows].Store(&readRow{string(key), bytes.Clone(value)})
	}
}

func (l *lastRead) forget(key string) {
	slot := &l[maphash.String(lastReadSeed, key)%lastReadRows]
	if r := slot.Load(); r != nil && r.key == key {
		slot.Store(nil)
	}
}
