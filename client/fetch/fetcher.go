// Package fetch fills buffers from extents: from its cache, or from the chunk servers. It knows no inode and no lease,
// because committed bytes never change. It is the reading twin of package append.
//
// Lock order:
//
//	Reader.mu > flow.mu
package fetch

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/cache"
	"dfs/client/diskcache"
	"dfs/internal/activity"
	"dfs/internal/daemon/probe"
	"dfs/internal/protocol/allowance"
	"dfs/internal/wait"
	"dfs/rpc"
)

// Bounds of a Fetcher.
const (
	fetchMax    = 8  // fetches of one read at once
	aheadMax    = 16 // fetches in the background, of all files, unless rate and delay call for more
	serverPause = 100 * time.Millisecond

	packedSpan  = 2 << 20  // bytes of a chunk between two files that are neighbours
	packedFirst = 64 << 10 // bytes of the first fetch; later ones have twice as many
	packedMost  = 256 << 10
	packedAhead = 4 << 20 // bytes of one PrefetchPacked
)

// Config is what a Fetcher needs of its client.
type Config struct {
	Host       string // the nearest copy is on this host
	OpTimeout  time.Duration
	CacheBytes int64
	Cache      *cache.Cache // of several Fetchers, whose owner also closes the disk cache; nil: this one has its own

	Pool     *rpc.Pool
	Peers    *probe.Watcher // learns of servers that do not answer; may be nil
	Activity *activity.Recorder
	Rates    *allowance.Meter // may be nil
	Logger   *slog.Logger

	Map        func(context.Context) (*dfs.ClusterMap, error) // waits for the first one
	Root       func() dfs.Ino                                 // the folder that the client is limited to
	Revocation func() error                                   // why no server answers this client any more; nil: they do
}

// Fetcher reads committed bytes. It is safe for concurrent use.
type Fetcher struct {
	cfg    Config
	ctx    context.Context
	wg     wait.Group
	cache  *cache.Cache
	direct *direct
	health [dfs.ClassesMax]*health
	aside  atomic.Int64 // fetches in the background
	flow   flow
	packed Streams[dfs.ChunkID]
	thrift Thrift // counts bytes

	disk    *diskcache.Cache  // nil: there is none
	warming [61]chan struct{} // by record: has an element while Warm brings it
	starts  atomic.Pointer[parsedStarts]

	fetched, bytes, unforeseen atomic.Uint64
}

// New returns a Fetcher whose work in the background ends with ctx.
func New(ctx context.Context, cfg Config) *Fetcher {
	fr := &Fetcher{cfg: cfg, ctx: ctx, cache: cfg.Cache}
	for c := range fr.health {
		fr.health[c] = newHealth()
	}
	if fr.cache == nil {
		fr.cache = cache.New(cfg.CacheBytes, rpc.Free)
	}
	fr.direct = newDirect(&fr.cfg)
	return fr
}

// Wait waits for the work in the background, after the context has ended.
func (fr *Fetcher) Wait() { fr.wg.Wait() }

// Close closes the files, after Wait.
func (fr *Fetcher) Close() {
	fr.direct.close()
	if fr.disk != nil && fr.cfg.Cache == nil {
		fr.disk.Close()
	}
}

// Stats counts what a Fetcher has done.
type Stats struct {
	Cache      cache.Stats
	Fetched    uint64 // requests to chunk servers for bytes, and reads of their files
	Direct     uint64 // the reads of their files
	Bytes      uint64 // that all these have returned
	Unforeseen uint64 // parts that were neither cached nor on their way
}

// Stats returns the counts so far.
func (fr *Fetcher) Stats() Stats {
	return Stats{Cache: fr.cache.Stats(), Fetched: fr.fetched.Load(), Bytes: fr.bytes.Load(), Unforeseen: fr.unforeseen.Load(), Direct: fr.direct.reads.Load()}
}

// ErrGone says that no server has the bytes: each has answered that they are missing or damaged.
var ErrGone = errors.New("no server has the bytes")

// ErrLacking says that each server lacks the bytes or does not answer. The bytes may have moved.
var ErrLacking = errors.New("no server that answers has the bytes")

// Part is a piece of a read that the client has to fetch.
type Part struct {
	Extent dfs.FileExtent
	Dst    []byte
	Doubts bool // the extent may be old, so the client requests it again before it waits for a server
	Packed bool // of a small file
	Kept   bool // the caller has a cache of its own, so this one lets the bytes go
	upTo   int  // the end of later parts in the same record, which are worth fetching with this one; 0: none
}

// Fill fills the parts, several at once.
func (fr *Fetcher) Fill(ctx context.Context, parts []Part) error {
	defer fr.cfg.Activity.Wait(ctx, activity.Chunks).End()
	switch len(parts) {
	case 0:
		return nil
	case 1:
		return fr.fetchPart(ctx, parts[0])
	}
	var (
		wg    sync.WaitGroup
		mu    sync.Mutex
		first error
	)
	slots := make(chan struct{}, fetchMax)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Most small ones are cached, or in the same page as the one before.
	for i := range parts {
		parts[i] = fr.fromCache(parts[i])
	}
	parts = slices.DeleteFunc(parts, func(pt Part) bool { return len(pt.Dst) == 0 })
	for _, batch := range fr.batches(parts) {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			if err := fr.fetchBatch(ctx, batch); err != nil {
				mu.Lock()
				if first == nil {
					first = err
				}
				mu.Unlock()
				cancel()
			}
		})
	}
	wg.Wait()
	return first
}

// Aside runs fn in the background, unless too much runs there already. Under a rate limit, only saved tokens pay for that.
func (fr *Fetcher) Aside(fn func(ctx context.Context)) bool {
	n := fr.aside.Add(1)
	if n > fr.flow.fetches(time.Now()) || float64((n-1)*dfs.RecordBytes) >= fr.cfg.Rates.Own().Saved(allowance.Read) || fr.ctx.Err() != nil {
		fr.aside.Add(-1)
		return false
	}
	fr.wg.Go(func() {
		defer fr.aside.Add(-1)
		fn(fr.ctx)
	})
	return true
}

// Ahead prefetches extents of a file in the background, the first ones first. If too much runs there, it stops at an offset.
func (fr *Fetcher) Ahead(ino dfs.Ino, list []dfs.Extent) (at int64, stopped bool) {
	var runs []dfs.Extent
	for run := range Runs(list, func(e dfs.Extent) dfs.Extent { return e }) {
		e, last := run[0], run[len(run)-1]
		e.Len = last.Start + last.Len - e.Start
		runs = append(runs, e)
	}
	slices.SortFunc(runs, func(a, b dfs.Extent) int { return cmp.Compare(a.Off, b.Off) })
	for _, e := range runs {
		if !fr.Aside(func(ctx context.Context) { fr.Prefetch(ctx, dfs.FileExtent{Ino: ino, Extent: e}) }) {
			return int64(e.Off), true
		}
	}
	return 0, false
}

// Prefetch brings an extent to the cache. A later read meets the same error, if there is one.
func (fr *Fetcher) Prefetch(ctx context.Context, e dfs.FileExtent) {
	from, to := int(e.Start), int(e.Start+e.Len)
	flight, mine := fr.cache.Begin(keyOf(e.Extent), from, to)
	if !mine {
		return
	}
	began := time.Now()
	off, data, err := fr.load(ctx, Part{Extent: e, Doubts: true}, from, to)
	if err != nil {
		fr.cache.End(flight, 0, nil)
		return
	}
	fr.flow.fetched(len(data), began, time.Now())
	fr.cache.End(flight, off, data)
}

// PrefetchPacked brings extents of small files to the cache, in the background. Files that were written slowly lie in many
// records, and a program would wait a round trip for each. Servers on this machine answer without one.
func (fr *Fetcher) PrefetchPacked(list []dfs.FileExtent) {
	if fr.direct.some.Load() || fr.cache.Wastes() {
		return
	}
	room, work := min(packedAhead, fr.cfg.CacheBytes/16), make(chan dfs.FileExtent, len(list))
	for run := range Runs(list, func(e dfs.FileExtent) dfs.Extent { return e.Extent }) {
		e, last := run[0], run[len(run)-1]
		e.Len = last.Start + last.Len - e.Start
		if room -= int64(e.Len); room >= 0 {
			work <- e
		}
	}
	close(work)
	for range min(len(work), fetchMax) {
		fr.Aside(func(ctx context.Context) {
			for e := range work {
				fr.Prefetch(ctx, e)
			}
		})
	}
}

// packedWindow returns the bytes of a record to fetch together with those of a small file, up to to
// at least. Neighbours in a record were written one after the other, and are often read so.
func (fr *Fetcher) packedWindow(e dfs.Extent, to int) (lo, hi int) {
	from := int(e.Start)
	w := int(fr.packed.Advise(e.Chunk, int64(e.Record)+int64(from), packedSpan, packedFirst, 2, min(packedMost, fr.cfg.CacheBytes/16)))
	if w > packedFirst && int(e.RecordLen) <= 3*w {
		return 0, int(e.RecordLen) // a program that follows a listing reads them in another order
	}
	return max(from-w/4, 0), min(max(to, from+w), int(e.RecordLen))
}
