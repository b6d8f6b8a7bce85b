package append

import (
	"slices"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/chunk/code"
	"dfs/rpc"
)

// layoutQueue is what the lanes of one layout share.
type layoutQueue struct {
	layout dfs.Layout

	// All guarded by Appender.mu.
	lanes     []*lane // one at least
	stored    throughput
	fullUntil time.Time
	refusal   error  // what waiting callers get until then
	trouble   string // why nothing is sent, for a log
}

// queueLocked finds or makes the queue of a layout.
//
// +checklocks:a.mu
func (a *Appender) queueLocked(layout dfs.Layout) *layoutQueue {
	l := a.queues[layout]
	if l == nil {
		l = &layoutQueue{layout: layout}
		a.queues[layout] = l
		a.addLaneLocked(l)
	}
	return l
}

// drop removes a piece; Appender.mu is held.
func (l *lane) drop(p *Piece) {
	if i := slices.Index(l.queue, p); i >= 0 {
		l.queue = slices.Delete(l.queue, i, i+1)
		l.queuedBytes -= len(p.Data)
	}
}

// requeueLocked puts pieces at the head of their queues, in the given order.
//
// +checklocks:a.mu
func (a *Appender) requeueLocked(pieces []*Piece) {
	pieces = a.doomedLocked(pieces)
	for len(pieces) > 0 {
		// From the end, as many as share a lane.
		n := len(pieces) - 1
		for n > 0 && pieces[n-1].lane == pieces[len(pieces)-1].lane {
			n--
		}
		run := pieces[n:]
		pieces = pieces[:n]
		l := run[0].lane
		l.queue, l.due = slices.Concat(run, l.queue), true
		for _, p := range run {
			p.state, p.rec, p.hasIntent = queued, nil, false
			l.queuedBytes += len(p.Data)
		}
		a.stats.Rewritten += uint64(len(run))
	}
}

// record is one append to a chunk.
type record struct {
	chunk   *chunk
	off     uint32 // offset in the fragment files
	end     uint32 // where the next record begins
	length  int    // payload over all data fragments
	pieces  []*Piece
	chained bool          // only the first server of the chain gets it from the client, and answers for all
	at      time.Time     // sent
	waiting int           // servers that have not answered; Appender.mu
	got     uint32        // positions that have answered; Appender.mu
	enough  time.Duration // time until MinWrite servers had answered; 0: they have not; Appender.mu
	disk    time.Duration // that the slowest disk took; Appender.mu
	acked   bool          // all servers have answered; Appender.mu
	dead    bool          // its chunk is broken; Appender.mu

	sends  atomic.Int32 // messages for which gRPC still needs the payload
	buffer *Buffer      // of the only piece; nil if packed
	packed []byte       // from rpc.Alloc

	intents []byte // of the pieces, nil: none
}

// sentOne notes that gRPC is done with one of the messages.
func (r *record) sentOne() {
	if r.sends.Add(-1) > 0 {
		return
	}
	if r.buffer != nil {
		r.buffer.Drop()
	} else {
		rpc.Free(r.packed)
	}
}

// pumpMax is how many records one caller of Push sends, before it leaves the rest to pumpLoop:
// other callers may submit pieces as fast as it sends them.
const pumpMax = windowRecords

// pump sends records of a lane while the window allows. Only one goroutine does so at a time.
// Other callers leave their pieces to it.
func (a *Appender) pump(l *lane) {
	a.mu.Lock()
	if l.pumping {
		a.mu.Unlock()
		return
	}
	l.pumping = true
	for n := 0; ; n++ {
		if n == pumpMax {
			a.kick.Wake()
			break
		}
		r := a.nextLocked(l)
		if r == nil {
			break
		}
		a.mu.Unlock()
		a.send(r)
		a.mu.Lock()
	}
	l.pumping = false
	timed := len(l.queue) > 0
	a.mu.Unlock()
	if timed {
		a.timed.Wake()
	}
}

func (l *lane) windowFull() bool {
	window := min(max(l.stored.rate()*windowTime.Seconds(), windowBytes), 2*windowBytes)
	return l.bytes >= int(window) || l.records >= windowRecords
}

// nextLocked takes the next record from the queue, nil if none may be sent now.
//
// +checklocks:a.mu
func (a *Appender) nextLocked(l *lane) *record {
	if len(l.queue) == 0 || !l.due || a.closed || l.windowFull() ||
		(l.records >= gatherRecords || a.cfg.Crowded && l.records > 0) && l.queuedBytes < gatherBelow {
		return nil
	}
	least := l.layout.Data() + l.queue[0].Spare
	if l.chunk != nil && count(l.chunk.servers) < least {
		a.retireLocked(l.chunk)
	}
	if l.chunk == nil && !a.openLocked(l, least) {
		return nil
	}
	n, length := gather(l.queue)
	c := l.chunk
	space := dfs.RecordSpace(l.layout.FragmentLen(length))
	if int(c.end)+space > dfs.ChunkBytes {
		a.retireLocked(c)
		if !a.openLocked(l, least) {
			return nil
		}
		c = l.chunk
	}
	if !a.routeLocked(c, length) {
		return nil
	}
	r := &record{chunk: c, chained: c.chained, off: c.end, end: c.end + uint32(space), length: length, pieces: slices.Clone(l.queue[:n])}
	l.queue = l.queue[n:]
	l.continueRun(r.pieces[0])
	if len(l.queue) == 0 {
		l.queue, l.due = nil, false
	}
	end := 0
	for i, p := range r.pieces {
		p.state, p.rec, p.start = sent, r, 0
		if i > 0 {
			p.start = place(end, r.pieces[i-1], p)
		}
		end = p.start + len(p.Data)
		l.queuedBytes -= len(p.Data)
	}
	for _, p := range r.pieces {
		p.Buffer.Hold() // until packed or sent
	}
	a.addIntentsLocked(r)
	if n == 1 {
		r.buffer = r.pieces[0].Buffer
	}
	if r.waiting = count(c.servers); r.chained {
		r.waiting = 1
	}
	r.sends.Store(int32(r.waiting))
	c.end = r.end
	r.at = time.Now()
	c.used = r.at
	c.records = append(c.records, r)
	l.records++
	l.bytes += length
	a.stats.Records++
	a.stats.Sent += uint64(r.waiting * l.layout.FragmentLen(length))
	a.stats.Bytes += uint64(length)
	return r
}

// gather returns how many pieces from the head of the queue go in one record, and the length of its
// payload. A record of several files stays small, because its space is free only when all of them are gone.
func gather(queue []*Piece) (n, length int) {
	first := queue[0]
	length = len(first.Data)
	oneFile := length < bigPiece
	for n = 1; n < len(queue); n++ {
		p := queue[n]
		start := place(length, queue[n-1], p)
		oneFile = oneFile && p.file == first.file
		if p.Area != first.Area || p.Spare > first.Spare || length >= bigPiece && !oneFile || len(p.Data) >= bigPiece || start+len(p.Data) > dfs.RecordBytes {
			break
		}
		length = start + len(p.Data)
	}
	return n, length
}

// place returns where a piece begins in a record's payload. prev is the piece before, and ends at
// end.
//
//   - A piece that continues prev in the same file follows at once: both become one extent.
//   - A piece that fills a page begins one, so that reading it touches no more pages than it has.
//   - A smaller piece is aligned to 8 bytes, and lies within one page.
func place(end int, prev, p *Piece) int {
	if prev.file == p.file && prev.Off+int64(len(prev.Data)) == p.Off {
		return end
	}
	const page = dfs.PageBytes
	start := (end + 7) &^ 7
	if len(p.Data) >= page || start/page != (start+len(p.Data)-1)/page {
		start = (end + page - 1) &^ (page - 1)
	}
	return start
}

// pack returns the record's payload.
func (r *record) pack() []byte {
	if r.buffer != nil {
		return r.pieces[0].Data
	}
	r.packed = rpc.Alloc(r.length)
	end := 0
	for _, p := range r.pieces {
		clear(r.packed[end:p.start]) // the buffer has bytes of other files
		end = p.start + copy(r.packed[p.start:], p.Data)
		p.Buffer.Drop()
	}
	return r.packed
}

// send encodes a record, and queues its fragments for the servers of its chunk.
func (a *Appender) send(r *record) {
	c := r.chunk
	fragments, err := code.Encode(c.id.Layout(), r.pack())
	if err != nil {
		// This cannot happen, because Submit takes known layouts only. The bytes are kept.
		r.sends.Store(1)
		r.sentOne()
		a.mu.Lock()
		a.breakLocked(c)
		c.lane.retryAt, c.lane.trouble = time.Now().Add(fullPause), err.Error()
		a.mu.Unlock()
		return
	}
	for i, id := range c.servers {
		if id == 0 || r.chained && i != int(c.chain[0].Fragment) {
			continue
		}
		a.link(linkKey{id, r.chained, c.era, c.lane.strand}, c.addrs[i]).send(&outgoing{rec: r, position: i, fragment: fragments[i]})
	}
}
