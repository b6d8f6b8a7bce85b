package fetch

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/internal/predict"
	"dfs/internal/protocol/allowance"
)

// Read-ahead covers a horizon: a multiple of the time that a record takes from an idle server. So windows grow until queues at the
// disks or on the network stop the rate from growing with them. But it covers no more time than reads have lately waited for it:
// where the program or the processor sets the rate, a larger window only costs memory, and its bytes leave the processor's cache.

// Bounds of read-ahead.
const (
	horizonFactor = 32
	horizonMax    = 250 * time.Millisecond
	waitHorizons  = 8           // a wait counts for so long
	waitDelays    = 3           // and as so many delays at most: one stall of a busy machine says nothing about the window
	delayRise     = 256         // fetches until the delay has followed slower servers
	readerIdle    = time.Second // then a reader leaves its part of the cache to the others
	debtMax       = 4 << 20     // and as much credit: the next program may read in another way
)

// recent is a sum over the last horizon, about.
type recent struct {
	sum float64
	at  time.Time
}

func (r *recent) add(n int, now time.Time, horizon time.Duration) int64 {
	if d := now.Sub(r.at); d > 0 {
		r.sum, r.at = r.sum*math.Exp(-float64(d)/float64(max(horizon, 1))), now
	}
	r.sum += float64(n)
	return int64(r.sum)
}

// flow is the read-ahead of all files.
type flow struct {
	delay atomic.Int64 // nanoseconds of the fastest records
	cover atomic.Int64 // nanoseconds that reads have lately waited
	count atomic.Int64 // of readers
	debt  atomic.Int64 // the sum of predict.ReadAhead.Debt of the files that were closed lately

	mu      sync.Mutex
	arrived recent                // bytes
	waits   recent                // microseconds
	readers map[*Reader]time.Time // when each has last read ahead
	swept   time.Time
}

func (f *flow) horizon() time.Duration {
	return min(horizonFactor*time.Duration(f.delay.Load()), horizonMax)
}

// waited notes that a read has waited for a fetch under way.
func (f *flow) waited(d time.Duration, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.waitedLocked(min(d, waitDelays*time.Duration(f.delay.Load())), now)
}

// +checklocks:f.mu
func (f *flow) waitedLocked(d time.Duration, now time.Time) {
	f.cover.Store(f.waits.add(int(d.Microseconds()), now, waitHorizons*f.horizon()) * int64(time.Microsecond))
}

// fetched notes a fetch in the background.
func (f *flow) fetched(bytes int, began, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.waitedLocked(0, now) // earlier waits fade
	if f.arrived.add(bytes, now, f.horizon()); bytes < dfs.RecordBytes/2 {
		return
	}
	took := int64(now.Sub(began))
	if d := f.delay.Load(); d > 0 {
		took = min(took, d+(took-d)/delayRise)
	}
	f.delay.Store(took)
}

// fetches returns how many may run in the background.
func (f *flow) fetches(now time.Time) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return aheadMax + f.arrived.add(0, now, f.horizon())/dfs.RecordBytes
}

// join counts a reader among those that share the cache.
func (f *flow) join(r *Reader, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.Sub(f.swept) >= readerIdle {
		active := map[*Reader]time.Time{}
		for other, at := range f.readers {
			if now.Sub(at) < readerIdle {
				active[other] = at
			}
		}
		f.readers, f.swept = active, now
	}
	f.readers[r] = now
	f.count.Store(int64(len(f.readers)))
}

// Reader is the read-ahead of one open file. It is safe for concurrent use.
type Reader struct {
	mu     sync.Mutex
	places predict.ReadAhead
	read   recent
	joined time.Time
}

// Advise takes over a read in a file of some size, and returns what to fetch ahead. All readers together get less than half of the cache: the bytes that
// they have just read stay there too, and must not push out those that they have not. Under a rate limit they get only
// what it allows in horizonMax, or the program would wait for bytes that it needs much later.
func (fr *Fetcher) Advise(r *Reader, off int64, n int, size int64) (from, to int64) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.places.Size, r.places.Wary = size, fr.flow.debt.Load() > 0
	need := r.read.add(n, now, min(fr.flow.horizon(), time.Duration(fr.flow.cover.Load())))
	room := min(float64(fr.cfg.CacheBytes*7/16), fr.cfg.Rates.Own().Share(allowance.Read)*horizonMax.Seconds())
	from, to = r.places.Advise(off, n, need, int64(room)/max(fr.flow.count.Load(), 1))
	if from < to && now.Sub(r.joined) >= readerIdle/4 {
		r.joined = now
		fr.flow.join(r, now)
	}
	return from, to
}

// Stopped is predict.ReadAhead.Stopped.
func (r *Reader) Stopped(at, to int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.places.Stopped(at, to)
}

// Forget notes that a reader's file is closed.
func (fr *Fetcher) Forget(r *Reader) {
	f := &fr.flow
	r.mu.Lock()
	debt := r.places.Debt()
	r.mu.Unlock()
	f.debt.Store(min(max(f.debt.Load()+debt, -debtMax), debtMax)) // a lost update only changes advice
	if f.count.Load() == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.readers, r)
	f.count.Store(int64(len(f.readers)))
}
