package store

import (
	"math"
	"sync/atomic"
)

// Bounds of recent.
const (
	recentMax      = 32 << 10 // rows in one generation
	recentRowBytes = 256      // of a row's key and value
)

// recent remembers the rows that were last written or deleted. Commands mostly change those again, and a map answers
// several times faster than Pebble. To find out that a row was deleted, Pebble also passes all its older versions in
// memory. So a name that is created and removed again and again, such as a lock file, would cost a little more each time.
//
// There are two generations. When the younger one is full, the older one is forgotten.
type recent struct {
	young, old map[string][]byte // nil: there is no row. No value changes in place
	read       lastRead
	ceilings   [math.MaxUint8 + 1]ceiling // by the first byte of a key
}

// ceiling is a key above which recent has all rows of a kind. Inode numbers rise, so the rows of a new file, and the names in a
// new folder, lie above it. To prove that they are missing would cost a search of each level of Pebble.
type ceiling struct {
	stored atomic.Pointer[string] // the last key of the store at some moment; nil: unknown
	lost   string                 // the last key that recent has forgotten
}

// probe finds the ceiling of a key's kind, once. committed is the store without any batch.
func (r *recent) probe(key []byte, committed *reader) error {
	kind := firstByte(key)
	if r.ceilings[kind].stored.Load() != nil || kind == math.MaxUint8 {
		return nil
	}
	last, _, err := committed.Last([]byte{kind}, []byte{kind + 1})
	if err == nil {
		r.ceilings[kind].stored.Store(new(string(last)))
	}
	return err
}

func (c *ceiling) isBelow(key []byte) bool {
	stored := c.stored.Load()
	return stored != nil && string(key) > max(*stored, c.lost)
}

// lose notes that only Pebble knows a row from now on.
func (r *recent) lose(key string) {
	c := &r.ceilings[firstByte(key)]
	c.lost = max(c.lost, key)
}

// get returns the value of a key, if it is known. A nil recent knows none.
func (r *recent) get(key []byte) (value []byte, known bool) {
	if r == nil {
		return nil, false
	}
	if value, known = r.young[string(key)]; !known {
		value, known = r.old[string(key)]
	}
	if !known && !r.ceilings[firstByte(key)].isBelow(key) {
		return r.read.get(key)
	}
	return value, true
}

// put notes what was committed for a key.
func (r *recent) put(key string, value []byte) {
	if r.read.forget(key); r.ceilings[firstByte(key)].stored.Load() == nil {
		return // no command has asked for a row of this kind by its key, as for the answers that are kept for retries
	}
	if len(key)+len(value) > recentRowBytes {
		delete(r.young, key)
		delete(r.old, key)
		r.lose(key)
		return
	}
	if len(r.young) >= recentMax {
		r.age()
	}
	if r.young == nil {
		r.young = map[string][]byte{}
	}
	r.young[key] = value
}

// age forgets the older generation.
func (r *recent) age() {
	for key := range r.old {
		r.lose(key)
	}
	clear(r.old)
	r.old, r.young = r.young, r.old
}
