package predict

import (
	"cmp"
	"slices"

	"dfs"
	"dfs/internal/base/heuristic"
)

// Bounds of read-ahead.
const (
	aheadMin    = 128 << 10 // first window, or as much as the read: two random reads may follow each other by chance
	aheadBytes  = 8 << 20   // largest window, unless rate and delay call for more
	aheadWaste  = 0.3       // a larger one is at most this part of what the program has read: it may stop
	aheadBatch  = 4 << 20   // are fetched together, or half of the window
	aheadJitter = 2 << 20   // the kernel's own read-ahead comes out of order
	aheadPlaces = 16        // in one open file, as threads read a mapped model
	aheadEarns  = 6         // bytes that a program must read for each byte that was fetched in vain
	aheadWary   = 8         // until it has, a window is this part of what was read at its place
)

// ReadAhead notices that a program reads a file from front to back, also at several places in turn. The start of a
// stream looks like a short run. So each place gets a window on trust, but only while earlier windows were mostly read.
type ReadAhead struct {
	Size int64 // of the file; 0: unknown
	Wary bool  // the windows of other files were not read, so this one gets trust only when it can afford the loss of a whole window

	read, wasted int64        // bytes of all reads; bytes that were fetched for forgotten places, and not read
	places       []aheadPlace // the last one that was read comes first
}

type aheadPlace struct {
	start  int64 // of the first read
	next   int64 // where the next read should begin
	window int64 // 0: the program has only jumped here
	upto   int64 // end of what is fetched or being fetched
	read   int64 // bytes
	unread int64 // bytes that were fetched ahead

	first, last int64 // ReadAhead.read after its first and last read
}

// skipped returns the fetched bytes that the program has passed, beyond those whose reads may merely be late.
func (p aheadPlace) skipped() int64 { return max(p.unread-max(p.upto-p.next, 0)-aheadJitter/2, 0) }

// Debt returns how many more bytes were fetched in vain than the reads have earned, if the program reads no more.
func (ra *ReadAhead) Debt() int64 { return ra.debt(ra.read) }

// debt counts the places as left that have had no read after some time, by the clock of ReadAhead.read.
func (ra *ReadAhead) debt(after int64) int64 {
	sum := ra.wasted - ra.read/aheadEarns
	for _, p := range ra.places {
		if p.last <= after {
			sum += p.unread
		} else {
			sum += p.skipped()
		}
	}
	return sum
}

// reach returns how much of its window a place may fetch. Places that were read since it began belong to other threads, which may
// only be waiting for a disk.
func (ra *ReadAhead) reach(p aheadPlace, n int64) int64 {
	switch {
	case ra.debt(p.first) <= 0 && (!ra.Wary || aheadWaste*float64(ra.read) >= aheadBytes):
		return p.window
	case p.skipped() > 0 || p.read/aheadWary < n: // less than a read would only split its request
		return 0
	}
	return min(p.window, p.read/aheadWary)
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
	if ra.read += int64(n); i < 0 {
		if len(ra.places) == aheadPlaces {
			ra.wasted += ra.places[aheadPlaces-1].unread
		}
		ra.places = slices.Insert(ra.places[:min(len(ra.places), aheadPlaces-1)], 0, aheadPlace{start: off, next: end, upto: end, read: int64(n), first: ra.read, last: ra.read})
		return 0, 0
	}
	p, turns := ra.places[i], int64(1)
	for _, other := range ra.places[:i] { // those that were read since the last turn of this one
		if other.window > 0 {
			turns++
		}
	}
	p.next, p.read, p.last = max(p.next, end), p.read+int64(n), ra.read
	p.unread -= min(p.unread, max(min(end, p.upto)-off, 0))
	need = min(need/turns, int64(aheadWaste*float64(p.next-p.start)))
	p.window = min(max(2*p.window, aheadMin, int64(n)), max(aheadBytes, need), limit/turns)
	reach := ra.reach(p, int64(n))
	if from, to = max(p.upto, p.next), p.next+reach; reach >= 2*dfs.RecordBytes {
		to -= to % dfs.RecordBytes // else a record would take two requests
	}
	if from < to && to-from >= min(reach/2, aheadBatch) {
		for _, other := range ra.places { // another thread has read on from there
			if other.window > 0 && other.start > off {
				to = min(to, max(other.start, from))
			}
		}
		to = max(min(to, cmp.Or(ra.Size, to)), from)
		p.upto, p.unread = to, p.unread+to-from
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
		p := &ra.places[i]
		p.upto, p.unread = at, max(p.unread-(to-at), 0)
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
