package append

import (
	"slices"
	"time"

	"dfs"
)

// A fragment lies on one disk, so one open chunk is as fast as one disk. A layout therefore has several lanes, each with an
// open chunk. All pieces take the first lane, with two exceptions:
//
//   - A stream leaves a lane that it would have to share, because the masters store consecutive records of a file as one row.
//   - After turnBytes, large pieces leave a lane that is behind, while the cluster has idle disks, or if it has too few
//     disks for so many busy lanes.
//
// Lanes change only speed and the number of rows. Pieces may reach the disks in any order, and are committed in that of their file.

// Bounds of lanes.
const (
	lanesMax    = 16       // of one layout
	laneRate    = 16 << 20 // bytes a second that allow one more lane: on a slow link, each would seem to stall
	sharedRate  = 64 << 20 // the same for lanes that share disks: hard disks would spend their time on seeks
	idleRate    = 4 << 20  // the same for streams whose records do not queue
	turnBytes   = 8 << 20  // shorter turns would cost more rows and seeks
	behindBytes = 2 << 20  // in a lane that is behind
)

// lane is an open chunk, and the pieces that wait for it. Appender.mu guards it.
type lane struct {
	*layoutQueue
	strand int // see strands; it never changes

	queue       []*Piece // of state queued, in order
	queuedBytes int
	due         bool      // the queue is sent until it is empty; else its pieces gather
	chunk       *chunk    // the open one; nil: take another
	pumping     bool      // a goroutine is sending records; there is only one, so that they go in order
	records     int       // without an answer
	bytes       int       // payload of them
	lastLarge   uint64    // the stamp of the last large piece
	lastFile    dfs.Ino   // of that piece
	run         int       // bytes of one stream that have just been sent in a row
	paused      time.Time // of the last write to the last chunk that was sealed for being idle
	retryAt     time.Time // nothing is sent before
	failures    int       // chunks that failed since the last success
	late        int       // answers of a chain in a row for which one disk was far slower than the rest
	lateSince   time.Time
}

func (l *lane) backlog() int { return l.queuedBytes + l.bytes }

func (l *lane) isFirst() bool { return l == l.lanes[0] }

// continueRun brings the piece that follows a sent one to the head of the queue. So streams that must share a lane take turns
// of up to turnBytes, each of which is one row for the masters. Only full records of other files are overtaken.
func (l *lane) continueRun(sent *Piece) {
	if l.run += len(sent.Data); len(sent.Data) == dfs.RecordBytes && l.run < turnBytes {
		i := slices.IndexFunc(l.queue, func(p *Piece) bool { return p.file == sent.file || len(p.Data) < dfs.RecordBytes })
		if i >= 0 && l.queue[i].file == sent.file && l.queue[i].Off == sent.Off+dfs.RecordBytes {
			next := l.queue[i]
			copy(l.queue[1:], l.queue[:i])
			l.queue[0] = next
			return
		}
	}
	l.run = 0
}

// stream is where the large pieces of a file go.
type stream struct {
	lane      *lane
	lastLarge uint64 // the stamp of the last one
	end       int64  // in the file, of the last piece of any size
	length    int64  // bytes that have followed each other up to there
	left      int    // bytes of the turn
}

// +checklocks:a.mu
func (a *Appender) addLaneLocked(q *layoutQueue) *lane {
	l := &lane{layoutQueue: q, strand: len(q.lanes) % strands}
	q.lanes, a.lanes = append(q.lanes, l), append(a.lanes, l)
	return l
}

// laneLocked chooses the lane of a file's next piece.
//
// +checklocks:a.mu
func (a *Appender) laneLocked(p *Piece) *lane {
	q, s := a.queueLocked(p.Layout), &p.file.stream
	if s.lane == nil || s.lane.layoutQueue != q {
		*s = stream{lane: q.lanes[0]}
	}
	if p.Off != s.end {
		s.length = 0
	}
	s.end, s.length = p.Off+int64(len(p.Data)), s.length+int64(len(p.Data))
	if len(p.Data) < bigPiece || len(p.Was) > 0 { // moves run in the background, and leave the other disks to programs
		return q.lanes[0]
	}
	allowed := 1 + int(min(q.stored.rate()/laneRate, lanesMax-1))
	worth := func() int { return min(allowed, max(a.spreadLocked(q.layout), int(q.stored.rate()/sharedRate))) }
	switch {
	case s.length > turnBytes && s.lane.lastLarge != s.lastLarge:
		n := worth()
		if s.lane.backlog() == 0 { // each record gets a sync of its own anyway, so another lane adds no seek
			n = 1 + int(min(q.stored.rate()/idleRate, lanesMax-1))
		}
		a.switchLocked(s, n, func(l *lane) bool { return l.lastLarge < s.lastLarge })
	case s.left <= 0 && s.lane.backlog() >= behindBytes && slices.Index(q.lanes, s.lane) >= worth():
		a.switchLocked(s, worth(), func(*lane) bool { return true })
	case s.left <= 0 && s.lane.backlog() >= behindBytes:
		a.switchLocked(s, min(allowed, a.spreadLocked(q.layout)), func(l *lane) bool {
			return l.backlog() == 0 || l.lastFile == p.file.ino && l.backlog() < s.lane.backlog()/2
		})
	}
	s.left -= len(p.Data)
	s.lastLarge, s.lane.lastLarge, s.lane.lastFile = p.stamp, p.stamp, p.file.ino
	return s.lane
}

// switchLocked moves a stream to the free lane with the least backlog, of the first n. It opens lanes as needed, but
// one that would share disks only if none is free: a backlog passes, and the seeks would stay.
//
// +checklocks:a.mu
func (a *Appender) switchLocked(s *stream, n int, free func(*lane) bool) {
	q := s.lane.layoutQueue
	var best *lane
	for _, l := range q.lanes[:min(n, len(q.lanes))] {
		if free(l) && (best == nil || l.backlog() < best.backlog()) {
			best = l
		}
	}
	if (best == nil || best.backlog() > 0 && len(q.lanes) < a.spreadLocked(q.layout)) && len(q.lanes) < n {
		best = a.addLaneLocked(q)
		a.stats.Lanes++
	}
	if best != nil {
		s.lane, s.left = best, turnBytes
	}
}

// spreadLocked estimates how many chunks of a layout can have disks of their own.
//
// +checklocks:a.mu
func (a *Appender) spreadLocked(layout dfs.Layout) int {
	if len(a.disks) == 0 {
		return 1
	}
	up, disks, known := 0, 0, 0
	for i := range a.cluster.Servers {
		if s := &a.cluster.Servers[i]; s.State == dfs.ServerUp && s.Class == layout.Class() {
			if n, has := a.disks[s.ID]; has {
				disks, known = disks+n, known+1
			}
			up++
		}
	}
	n := up * disks / max(known, 1) / layout.Width()
	return max(n-n/10, 1) // groups are random, so the last chunks would find no idle disks
}

// loadsLocked counts the open chunks of a layout on each server.
//
// +checklocks:a.mu
func (a *Appender) loadsLocked(layout dfs.Layout) map[dfs.NodeID]int {
	loads := map[dfs.NodeID]int{}
	for _, l := range a.queueLocked(layout).lanes {
		if l.chunk != nil {
			for _, id := range l.chunk.servers {
				loads[id]++
			}
		}
	}
	return loads
}
