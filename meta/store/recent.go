package store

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
}

// get returns the value of a key, if it is known. A nil recent knows none.
func (r *recent) get(key []byte) (value []byte, known bool) {
	if r == nil {
		return nil, false
	}
	if value, known = r.young[string(key)]; !known {
		value, known = r.old[string(key)]
	}
	if !known {
		return r.read.get(key)
	}
	return value, true
}

// put notes what was committed for a key.
func (r *recent) put(key string, value []byte) {
	r.read.forget(key)
	if len(key)+len(value) > recentRowBytes {
		delete(r.young, key)
		delete(r.old, key)
		return
	}
	if len(r.young) >= recentMax {
		clear(r.old)
		r.old, r.young = r.young, r.old
	}
	if r.young == nil {
		r.young = map[string][]byte{}
	}
	r.young[key] = value
}
