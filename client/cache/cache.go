package cache

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"dfs"
)

// Key names a record. Offsets count in its payload.
type Key struct {
	Chunk  dfs.ChunkID
	Record uint32
}

// shards is the number of locks.
const shards = 16

// spanOverhead is the memory of a span besides its bytes.
const spanOverhead = 160

// Cache is a bounded set of spans of records. It evicts the least recently used ones. It is safe
// for concurrent use.
type Cache struct {
	max    int64 // bytes
	free   func([]byte)
	shards [shards]shard

	used         atomic.Int64  // bytes, with overhead
	clock        atomic.Uint64 // counts uses
	hits, misses atomic.Uint64
	wasted       atomic.Int64 // see judge
}

type shard struct {
	cache *Cache
	since atomic.Uint64 // the last use of oldest; 0: there is none

	mu      sync.Mutex
	records map[Key]*record
	oldest  *span // ends of the list by use
	newest  *span
}

// record is what is cached of one record.
type record struct {
	spans   []*span // by off; they may overlap
	flights []*Flight
}

// span is bytes [off, off+len(data)) of a record's payload.
type span struct {
	key          Key
	off          int
	data         []byte
	refs         atomic.Int32 // the cache's own, and one for each reader that copies
	read         atomic.Int64 // bytes that readers have copied
	used         uint64       // by Cache.clock
	older, newer *span
}

func (s *span) memory() int64 { return int64(cap(s.data)) + spanOverhead }

// Flight is a fetch under way. Other readers wait for its Done.
type Flight struct {
	key      Key
	off, end int
	done     chan struct{}
}

// Done is closed when the fetch has ended, also after an error.
func (f *Flight) Done() <-chan struct{} { return f.done }

// Range is the bytes [off, end) of the record's payload that are fetched.
func (f *Flight) Range() (off, end int) { return f.off, f.end }

// New returns a cache of at most max bytes. It calls free with each evicted buffer that no reader
// uses any more. free may be nil.
func New(max int64, free func([]byte)) *Cache {
	c := &Cache{max: max, free: free}
	for i := range c.shards {
		c.shards[i].cache = c
		c.shards[i].records = map[Key]*record{}
	}
	return c
}

func (c *Cache) shard(k Key) *shard {
	h := (uint64(k.Chunk)*0x9e3779b97f4a7c15 + uint64(k.Record)) * 0xbf58476d1ce4e5b9
	return &c.shards[h>>60]
}

// Copy copies bytes of a record from off on to dst, as many as are cached without a gap. It returns
// how many; 0 is a miss.
func (c *Cache) Copy(dst []byte, k Key, off int) int { return c.read(dst, k, off, false) }

// Take is Copy for a reader that keeps the bytes itself. A span goes when as many bytes are read as it has. So a stream
// reuses a few buffers, and evicts nothing else.
func (c *Cache) Take(dst []byte, k Key, off int) int { return c.read(dst, k, off, true) }

func (c *Cache) read(dst []byte, k Key, off int, takes bool) int {
	n := 0
	for n < len(dst) {
		s := c.find(k, off+n)
		if s == nil {
			break
		}
		copied := copy(dst[n:], s.data[off+n-s.off:])
		n += copied
		if s.read.Add(int64(copied)) >= int64(len(s.data)) && takes {
			c.evict(s)
		}
		c.drop(s)
	}
	if n > 0 {
		c.hits.Add(1)
	} else {
		c.misses.Add(1)
	}
	return n
}

// evict removes a span, unless another call has done so.
func (c *Cache) evict(s *span) {
	sh := c.shard(s.key)
	sh.mu.Lock()
	had := sh.remove(s)
	sh.mu.Unlock()
	if had {
		c.judge(s)
		c.drop(s)
	}
}

// find returns a span that has the byte at off. The caller must drop it.
func (c *Cache) find(k Key, off int) *span {
	sh := c.shard(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	r := sh.records[k]
	if r == nil {
		return nil
	}
	s := r.at(off)
	if s != nil {
		s.refs.Add(1)
		sh.touch(s)
	}
	return s
}

// at finds the span that reaches furthest from off on.
func (r *record) at(off int) *span {
	// Spans that begin after off do not have it. Of the others, the nearest most likely has it.
	i, _ := slices.BinarySearchFunc(r.spans, off+1, func(s *span, off int) int { return s.off - off })
	for i--; i >= 0; i-- {
		if s := r.spans[i]; off < s.off+len(s.data) {
			return s
		}
	}
	return nil
}

func (c *Cache) drop(s *span) {
	if s.refs.Add(-1) == 0 && c.free != nil {
		c.free(s.data)
	}
}

// Begin decides which reader fetches bytes [off, end) of a record. If fetch is true, the caller
// does, and must call End. Else another reader is fetching the byte at off: wait for the flight's
// Done, and look again. If flight is nil too, the byte at off is cached.
func (c *Cache) Begin(k Key, off, end int) (flight *Flight, fetch bool) {
	return c.BeginAround(k, off, end, off, end)
}

// BeginAround is Begin for a caller that would fetch [lo, hi) as well, around [off, end). The
// flight's Range is as much of it as is neither cached nor being fetched.
func (c *Cache) BeginAround(k Key, off, end, lo, hi int) (flight *Flight, fetch bool) {
	sh := c.shard(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	r := sh.records[k]
	if r == nil {
		r = &record{}
		sh.records[k] = r
	}
	if r.at(off) != nil {
		return nil, false
	}
	for _, f := range r.flights {
		if f.off <= off && off < f.end {
			return f, false
		}
	}
	room := func(from, to int) { // excludes bytes
		if to <= off {
			lo = max(lo, to)
		} else {
			hi = min(hi, from)
		}
	}
	for _, s := range r.spans {
		room(s.off, s.off+len(s.data))
	}
	for _, f := range r.flights {
		room(f.off, f.end)
	}
	f := &Flight{key: k, off: min(lo, off), end: max(hi, end), done: make(chan struct{})}
	r.flights = append(r.flights, f)
	return f, true
}

// End ends the caller's flight. data is what was fetched, from off in the payload on; nil: nothing
// was. The cache owns data from now on.
func (c *Cache) End(f *Flight, off int, data []byte) {
	sh := c.shard(f.key)
	var out []*span
	sh.mu.Lock()
	r := sh.records[f.key]
	if i := slices.Index(r.flights, f); i >= 0 {
		r.flights = slices.Delete(r.flights, i, i+1)
	}
	if len(data) > 0 {
		out = sh.put(r, f.key, off, data)
	}
	sh.tidy(f.key)
	sh.mu.Unlock()
	close(f.done)
	for _, s := range out {
		c.drop(s)
	}
	for c.used.Load() > c.max {
		s := c.oldest()
		if s == nil {
			return
		}
		c.evict(s)
	}
}

// oldest returns the least recently used span of all shards. With a bound for each shard, one that gets many records by chance
// would evict what was just read ahead.
func (c *Cache) oldest() *span {
	sh, least := &c.shards[0], uint64(math.MaxUint64)
	for i := range c.shards {
		if since := c.shards[i].since.Load(); since != 0 && since < least {
			sh, least = &c.shards[i], since
		}
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return sh.oldest
}

// wastedMax is how many evicted spans Wastes remembers.
const wastedMax = 16

// judge notes whether an evicted span was worth its memory.
func (c *Cache) judge(s *span) {
	step := int64(-1)
	if 2*s.read.Load() < int64(len(s.data)) {
		step = 1
	}
	c.wasted.Store(min(max(c.wasted.Load()+step, 0), wastedMax))
}

// Wastes reports whether the cache evicts bytes before programs have read them.
func (c *Cache) Wastes() bool { return c.wasted.Load() > wastedMax/2 }

// put adds a span, and returns those that it replaces.
//
// +checklocks:sh.mu
func (sh *shard) put(r *record, k Key, off int, data []byte) (out []*span) {
	s := &span{key: k, off: off, data: data}
	s.refs.Store(1)
	// Drop what lies wholly within the new span.
	for i := len(r.spans) - 1; i >= 0; i-- {
		if o := r.spans[i]; off <= o.off && o.off+len(o.data) <= off+len(data) {
			sh.unlist(o)
			sh.cache.used.Add(-o.memory())
			r.spans = slices.Delete(r.spans, i, i+1)
			out = append(out, o)
		}
	}
	i, _ := slices.BinarySearchFunc(r.spans, off, func(s *span, off int) int { return s.off - off })
	r.spans = slices.Insert(r.spans, i, s)
	sh.list(s)
	sh.cache.used.Add(s.memory())
	return out
}

// remove reports whether the shard had the span.
//
// +checklocks:sh.mu
func (sh *shard) remove(s *span) bool {
	r := sh.records[s.key]
	if r == nil {
		return false
	}
	i := slices.Index(r.spans, s)
	if i >= 0 {
		r.spans = slices.Delete(r.spans, i, i+1)
		sh.unlist(s)
		sh.cache.used.Add(-s.memory())
		sh.tidy(s.key)
	}
	return i >= 0
}

// tidy removes a record without spans and flights.
//
// +checklocks:sh.mu
func (sh *shard) tidy(k Key) {
	if r := sh.records[k]; r != nil && len(r.spans) == 0 && len(r.flights) == 0 {
		delete(sh.records, k)
	}
}

// +checklocks:sh.mu
func (sh *shard) list(s *span) {
	s.older, s.newer, s.used = sh.newest, nil, sh.cache.clock.Add(1)
	if sh.newest != nil {
		sh.newest.newer = s
	} else {
		sh.setOldest(s)
	}
	sh.newest = s
}

// +checklocks:sh.mu
func (sh *shard) setOldest(s *span) {
	if sh.oldest = s; s == nil {
		sh.since.Store(0)
	} else {
		sh.since.Store(s.used)
	}
}

// +checklocks:sh.mu
func (sh *shard) unlist(s *span) {
	if s.older != nil {
		s.older.newer = s.newer
	} else {
		sh.setOldest(s.newer)
	}
	if s.newer != nil {
		s.newer.older = s.older
	} else {
		sh.newest = s.older
	}
	s.older, s.newer = nil, nil
}

// +checklocks:sh.mu
func (sh *shard) touch(s *span) {
	sh.unlist(s)
	sh.list(s)
}

// Stats counts a cache's use.
type Stats struct {
	Hits, Misses uint64 // of Copy
	Bytes        int64
}

// Stats returns the use so far.
func (c *Cache) Stats() Stats {
	return Stats{Hits: c.hits.Load(), Misses: c.misses.Load(), Bytes: c.used.Load()}
}
