package predict

import (
	"slices"

	"dfs"
	"dfs/internal/heuristic"
)

// Bounds of read-ahead.
const (
	aheadMin    = 128 << 10 // first window, or as much as the read: two random reads may follow each other by chance
	aheadBytes  = 8 << 20   // largest window, unless rate and delay call for more
	aheadWaste  = 0.3       // a larger one is at most this part of what the program has read: it may stop
	aheadBatch  = 4 << 20   // are fetched together, or half of the window
	aheadJitter = 2 << 20   // the kernel's own read-ahead comes out of order
	aheadPlaces = 16        // in one open file, as threads read a mapped model
)

// ReadAhead notices that a program reads a file from front to back, also at several places in turn.
type ReadAhead struct {
	places []aheadPlace // the last one that was read comes first
}

type aheadPlace struct {
	start  int64 // of the first read
	next   int64 // where the next read should begin
	window int64 // 0: the program has only jumped here
	upto   int64 // end of what is fetched or being fetched
}

// continues reports whether a read belongs to the place.
func (p aheadPlace) continues(off int64) bool {
	jitter := min(2*p.window, aheadJitter)
	return off == p.next || off > 0 && off >= p.next-jitter && off <= p.next+jitter
}

// Advise takes over a read, and returns what to fetch ahead. The windows of all places share limit. need is the window that would
// hide the delay of the servers.
func (ra *ReadAhead) Advise(off int64, n int, need, limit int64) (from, to int64) {
	if n == 0 || !heuristic.Ahead.On() {
		return 0, 0
	}
	end := off + int64(n)
	i := slices.IndexFunc(ra.places, func(p aheadPlace) bool { return p.continues(off) })
	if i < 0 {
		ra.places = slices.Insert(ra.places[:min(len(ra.places), aheadPlaces-1)], 0, aheadPlace{start: off, next: end, upto: end})
		return 0, 0
	}
	p, turns := ra.places[i], int64(1)
	for _, other := range ra.places[:i] { // those that were read since the last turn of this one
		if other.window > 0 {
			turns++
		}
	}
	p.next = max(p.next, end)
	need = min(need/turns, int64(aheadWaste*float64(p.next-p.start)))
	p.window = min(max(2*p.window, aheadMin, int64(n)), max(aheadBytes, need), limit/turns)
	if from, to = max(p.upto, p.next), p.next+p.window; p.window >= 2*dfs.RecordBytes {
		to -= to % dfs.RecordBytes // else a record would take two requests
	}
	if to-from >= min(p.window/2, aheadBatch) {
		for _, other := range ra.places { // another thread has read on from there
			if other.window > 0 && other.start > off {
				to = min(to, max(other.start, from))
			}
		}
		p.upto = to
	} else {
		from, to = 0, 0 // far enough ahead
	}
	copy(ra.places[1:i+1], ra.places[:i])
	ra.places[0] = p
	return from, to
}

// Stopped notes that the fetches for an advice up to to have ended early. The next read tries the rest again.
func (ra *ReadAhead) Stopped(at, to int64) {
	if i := slices.IndexFunc(ra.places, func(p aheadPlace) bool { return p.upto == to }); i >= 0 {
		ra.places[i].upto = at
	}
}

// How many extents the client requests.
const (
	ExtentsOpen = 64   // with Open
	extentsFew  = 64   // for a read that jumps
	extentsMost = 4096 // for reads that go on
	extentsGrow = 4    // a request that continues the last one asks for so many times as much
)

// ExtentStream notices that requests for the extents of a file follow each other. inode.mu guards it.
type ExtentStream struct {
	End   int64 // of the last reply
	limit int   // of the last request
}

// Advise returns how many extents to request from off on.
func (s *ExtentStream) Advise(off int64) int {
	if off == s.End && off > 0 {
		s.limit = min(max(s.limit, extentsFew)*extentsGrow, extentsMost)
	} else {
		s.limit = extentsFew
	}
	return s.limit
}
