package chunk

import (
	"sync"
	"time"

	"dfs"
	"dfs/chunk/record"
	"dfs/internal/disk"
)

// Bounds of backlogs.
const (
	backlogBytes   = 64 << 20 // of one disk. Beyond it a caller writes its record itself, which slows the sender
	backlogRecords = 8        // in one write
	streamMark     = 16 << 20 // takes the place of markEvery: each mark costs a hard disk a seek

	syncDelayMax = 50 * time.Millisecond // after writing for so long, a sync follows: a slow disk must not seem to stall
)

// backlog is the last records of a fragment, which its file does not have yet. With it the server receives, writes and syncs
// the records of a stream at the same time. Other writers of the file wait until it is empty, so the file grows in order.
type backlog struct {
	mu      sync.Mutex
	records []lentRecord  // a goroutine writes them while there are any
	emptied chan struct{} // is closed when that goroutine ends; nil: none runs
}

// lentRecord is a record whose memory belongs to the store until release.
type lentRecord struct {
	waiter
	off     uint32
	head    *[]byte // from pages
	data    []byte
	mark    uint32 // the scan mark to write with it; 0: none
	release func()
}

// add reports whether the backlog was empty.
func (b *backlog) add(r lentRecord) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.records = append(b.records, r); b.emptied != nil {
		return false
	}
	b.emptied = make(chan struct{})
	return true
}

// next removes so many written records, and returns those of the next write.
func (b *backlog) next(written int) []lentRecord {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.records[:written])
	if b.records = b.records[written:]; len(b.records) == 0 {
		close(b.emptied)
		b.records, b.emptied = nil, nil
	}
	return b.records[:min(len(b.records), backlogRecords)]
}

func (b *backlog) len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.records)
}

// await waits until the backlog is empty.
func (b *backlog) await() {
	b.mu.Lock()
	emptied := b.emptied
	b.mu.Unlock()
	if emptied != nil {
		<-emptied
	}
}

// isFull reports whether a record is a part of a stream.
func isFull(h record.Header) bool { return h.RecordLen == dfs.RecordBytes }

// inPages appends the parts of a record for a direct write, which takes only whole pages. Fragments of ec=3+2 end within one.
func inPages(parts [][]byte, head, data []byte) [][]byte {
	whole := len(data) &^ (dfs.PageBytes - 1)
	if parts = append(parts, head, data[:whole]); whole == len(data) {
		return parts
	}
	last := make([]byte, dfs.PageBytes)
	copy(last, data[whole:])
	return append(parts, last)
}

// postpone puts the next record into the backlog if it can. It then takes over its Release and done. The caller has acquired the file.
//
// +checklocks:c.writeMu
func (s *Store) postpone(c *fragment, h record.Header, r *Record, done func(uint32, error)) bool {
	if r.Release == nil || !isFull(h) {
		return false
	}
	if n := int64(len(r.Data)); c.volume.backlogs.Add(n) > backlogBytes {
		c.volume.backlogs.Add(-n)
		return false
	}
	lent := lentRecord{waiter{end: h.Offset + h.Space(), done: done}, h.Offset, headPage(h), r.Data, c.dueMark(streamMark), r.Release}
	if r.Release, c.marked = nil, max(c.marked, lent.mark); c.backlog.add(lent) {
		file := s.files.use(c, nil) // it stays open, because a restore may give its name to another file
		c.users.Add(1)
		s.wg.Go(func() {
			defer s.done(c)
			defer s.files.release(c)
			s.writeBacklog(c, file)
		})
	}
	return true
}

// writeBacklog writes until the backlog is empty, and leaves the answers to the sync loop. A failed write ends the chunk,
// because the store has accepted the records behind it.
//
// A sync between two writes costs a hard disk two seeks, as much as 3 MiB. So a few records wait for those behind them.
// More than backlogRecords do not, or the sender's window would run empty.
func (s *Store) writeBacklog(c *fragment, file disk.File) {
	var waiters []waiter
	began := time.Now()
	for records := c.backlog.next(0); len(records) > 0; records = c.backlog.next(len(records)) {
		if c.failure() == nil {
			if err := writeLent(file, c.id, records); err != nil {
				s.fail(c, err)
			}
		}
		for _, r := range records {
			c.volume.backlogs.Add(-int64(len(r.data)))
			pages.Put(r.head)
			r.release()
			waiters = append(waiters, r.waiter)
		}
		if c.backlog.len() > len(records) && len(waiters) < backlogRecords && time.Since(began) < syncDelayMax {
			continue
		}
		if loop := s.enqueue(c, waiters...); loop != nil {
			go loop()
		}
		waiters, began = waiters[:0], time.Now()
	}
}

// writeLent writes records that follow each other.
func writeLent(file disk.File, id dfs.ChunkID, records []lentRecord) error {
	parts := make([][]byte, 0, 2*len(records))
	for _, r := range records {
		if err := writeMark(file, id, r.mark); err != nil {
			return err
		}
		parts = inPages(parts, *r.head, r.data)
	}
	return file.WriteDirect(int64(records[0].off), parts...)
}
