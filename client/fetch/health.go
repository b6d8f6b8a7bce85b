package fetch

import (
	"math/bits"
	"slices"
	"sync"
	"time"

	"dfs"
)

// Bounds for judging chunk servers.
const (
	hedgeMin     = 5 * time.Millisecond // a read that takes longer may also try another server; twice that for each class of size
	hedgeMax     = 500 * time.Millisecond
	hedgeBusy    = readTimeout / 2       // in place of hedgeMax while all servers are slow
	hedgeUnknown = 50 * time.Millisecond // the same as long as no server has answered
	hedgeFactor  = 4                     // times the usual time of the fastest server

	hedgePart  = 0.1 // this part of the reads may try another server before hedgeMax
	hedgeBurst = 10  // and so many more in a row

	demotedFor = 2 * time.Second // a server that has failed comes last for so long

	slowMin    = 20 * time.Millisecond // an answer that takes less is never slow
	slowFactor = 10                    // times the usual time of the fastest server is slow
	slowAfter  = 2                     // after so many slow answers in a row, a server comes last
	slowFor    = 3 * time.Second       // then one read tries it again
	usualFor   = time.Minute           // older measurements do not count

	sizeClasses = 4 // of reads: up to 64 KiB, 256 KiB, 1 MiB, and more
)

// health remembers how chunk servers answer reads.
type health struct {
	mu      sync.Mutex
	servers map[dfs.NodeID]*serverHealth
	hedges  float64 // how many are allowed now
}

type serverHealth struct {
	failed time.Time
	usual  [sizeClasses]usual
	late   int           // slow answers in a row
	took   time.Duration // the last of them
	probe  time.Time     // a slow server comes last until then
}

// usual is how long a server takes: a moving average.
type usual struct {
	d    time.Duration
	seen time.Time
}

func newHealth() *health {
	return &health{servers: map[dfs.NodeID]*serverHealth{}, hedges: hedgeBurst}
}

// healthOf returns that of a chunk's class of servers. Beside SSDs, all hard disks would count as slow, and a sick one as usual.
func (fr *Fetcher) healthOf(c dfs.ChunkID) *health { return fr.health[c.Layout().Class()] }

func sizeClass(bytes int) int {
	return min((bits.Len(uint(max(bytes-1, 0)>>16))+1)/2, sizeClasses-1)
}

// +checklocks:h.mu
func (h *health) serverLocked(id dfs.NodeID) *serverHealth {
	s := h.servers[id]
	if s == nil {
		s = &serverHealth{}
		h.servers[id] = s
	}
	return s
}

// answered takes over how long a server took for a read of so many bytes.
func (h *health) answered(id dfs.NodeID, bytes int, d time.Duration, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.serverLocked(id)
	s.failed = time.Time{}
	h.tookLocked(s, sizeClass(bytes), d, now)
	if !h.lateLocked(sizeClass(bytes), d, now) {
		s.late = 0
		return
	}
	h.strikeLocked(s, d, now)
}

// gaveUp notes that a read stopped waiting for a server after d. That counts only if the server is
// slower than its usual time.
func (h *health) gaveUp(id dfs.NodeID, bytes int, d time.Duration, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s, class := h.serverLocked(id), sizeClass(bytes)
	if d > s.usual[class].d {
		h.tookLocked(s, class, d, now)
	}
	if h.lateLocked(class, d, now) {
		h.strikeLocked(s, d, now)
	}
}

// failed notes that a server has not answered.
func (h *health) failed(id dfs.NodeID, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.serverLocked(id).failed = now
}

// +checklocks:h.mu
func (h *health) tookLocked(s *serverHealth, class int, d time.Duration, now time.Time) {
	u := &s.usual[class]
	if u.seen.IsZero() {
		u.d = d
	}
	u.d += (d - u.d) / 8
	u.seen = now
}

// fastestLocked returns the usual time of the fastest server. ok is false if none has been
// measured.
//
// +checklocks:h.mu
func (h *health) fastestLocked(class int, now time.Time) (d time.Duration, ok bool) {
	for _, s := range h.servers {
		if u := s.usual[class]; !u.seen.IsZero() && now.Sub(u.seen) < usualFor && (!ok || u.d < d) {
			d, ok = u.d, true
		}
	}
	return d, ok
}

// +checklocks:h.mu
func (h *health) lateLocked(class int, d time.Duration, now time.Time) bool {
	fastest, ok := h.fastestLocked(class, now)
	return ok && d > max(slowFactor*fastest, slowMin)
}

// +checklocks:h.mu
func (h *health) strikeLocked(s *serverHealth, d time.Duration, now time.Time) {
	s.took = d
	if s.late++; s.late >= slowAfter {
		s.probe = now.Add(slowFor)
	}
}

// usualOfLocked returns how long it usually takes until k of these servers have answered. If fewer have been measured, the
// slowest of them counts. ok is false if none has.
//
// +checklocks:h.mu
func (h *health) usualOfLocked(all []source, k, class int, now time.Time) (d time.Duration, ok bool) {
	times := make([]time.Duration, 0, 16)
	for _, src := range all {
		if s := h.servers[src.server]; s != nil && now.Sub(s.usual[class].seen) < usualFor {
			times = append(times, s.usual[class].d)
		}
	}
	if len(times) == 0 {
		return 0, false
	}
	slices.Sort(times)
	return times[min(k, len(times))-1], true
}

// outrun reports whether k of the others answer so much sooner than a slow server that k reads in place of one pay.
func (h *health) outrun(slow source, others []source, k, bytes int, now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	theirs, ok := h.usualOfLocked(others, k, sizeClass(bytes), now)
	return !ok || h.serverLocked(slow.server).took >= hedgeFactor*theirs
}

// hedge returns how long to wait for one of these servers before the read also tries k others.
func (h *health) hedge(all []source, k, bytes int, now time.Time) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hedges = min(h.hedges+hedgePart/float64(k), hedgeBurst)
	bound, class := hedgeUnknown, sizeClass(bytes)
	if d, ok := h.usualOfLocked(all, k, class, now); ok {
		bound = hedgeFactor * d
	}
	// If even the fastest server has a long queue, second reads would only double the load.
	limit := hedgeBusy
	for _, src := range all {
		if src.rank < rankFailed {
			d, _ := h.usualOfLocked([]source{src}, 1, class, now)
			limit = min(limit, max(hedgeFactor*d, hedgeMax))
		}
	}
	return min(max(bound, hedgeMin<<class), limit)
}

// mayHedge takes one of the allowed hedges, if there is one.
func (h *health) mayHedge() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.hedges < 1 {
		return false
	}
	h.hedges--
	return true
}

func (h *health) demoted(id dfs.NodeID, now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.servers[id]
	return s != nil && now.Sub(s.failed) < demotedFor
}

// slow reports whether a server comes last because it is slow. From time to time it reports false
// once, so that one read tries the server again.
func (h *health) slow(id dfs.NodeID, now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.servers[id]
	if s == nil || s.late < slowAfter {
		return false
	}
	if now.Before(s.probe) {
		return true
	}
	s.probe = now.Add(slowFor)
	return false
}
