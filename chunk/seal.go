package chunk

import (
	"fmt"

	"dfs"
	"dfs/internal/disk"
)

// Seal ends a chunk for ever, after the last record that was written. It returns that offset. Records that
// wait for their sync belong to the chunk. A failed chunk ends after its last acknowledged record. A second
// Seal returns the same. The error is ENOENT if the chunk is not here.
func (s *Store) Seal(id dfs.ChunkID) (end uint32, err error) {
	c := s.use(id)
	defer s.done(c)
	if c == nil {
		return 0, fmt.Errorf("chunk %s: %w", id, dfs.ENOENT)
	}
	type result struct {
		end uint32
		err error
	}
	answer := make(chan result, 1)
	c.writeMu.Lock()
	end, pending, err := s.mark(c)
	if pending {
		if loop := s.enqueue(c, waiter{end: end, seal: true, done: func(end uint32, err error) { answer <- result{end, err} }}); loop != nil {
			go loop()
		}
	}
	c.writeMu.Unlock()
	if !pending {
		return end, err
	}
	got := <-answer
	return got.end, got.err
}

// Key returns the number that the writer of a chunk has sent with its last record, or 0.
func (s *Store) Key(id dfs.ChunkID) uint64 {
	if c := s.peek(id); c != nil {
		return c.key.Load()
	}
	return 0
}

// mark writes the seal mark, and frees the space that was kept for further records.
//
// +checklocks:c.writeMu
func (s *Store) mark(c *fragment) (end uint32, pending bool, err error) {
	if c.closed {
		return 0, false, verdict(ErrClosed)
	}
	if c.damaged || c.unread {
		return 0, false, fmt.Errorf("chunk %s is damaged here: %w", c.id, dfs.EIO)
	}
	c.backlog.await()
	c.mu.Lock()
	end = c.end
	if c.failed != nil {
		end = c.synced
	}
	synced, durable := c.synced, c.sealDurable
	c.mu.Unlock()
	if durable {
		return end, false, nil
	}
	file, err := s.files.acquire(c)
	if err != nil {
		return 0, false, fmt.Errorf("seal chunk %s: %w", c.id, verdict(err))
	}
	defer s.files.release(c)
	if err = cut(file, end); err == nil {
		_, err = file.WriteAt(encodeSeal(c.id, end, synced), sealOff)
	}
	if err != nil {
		return 0, false, fmt.Errorf("seal chunk %s: %w", c.id, verdict(err))
	}
	c.mu.Lock()
	c.sealed, c.end = true, end
	c.mu.Unlock()
	c.zeroed = end
	if synced >= end {
		c.marked = end // the seal mark says the same
	}
	return end, true, nil
}

// markSynced moves the scan mark to the end of the synced records, if it is more than least bytes behind.
// The mark itself is not synced: without it a start only reads more.
//
// +checklocks:c.writeMu
func (c *fragment) markSynced(file disk.File, least uint32) error {
	mark := c.dueMark(least)
	if err := writeMark(file, c.id, mark); err != nil {
		return err
	}
	c.marked = max(c.marked, mark)
	return nil
}

// dueMark returns where markSynced would put the scan mark; 0: it stays.
//
// +checklocks:c.writeMu
func (c *fragment) dueMark(least uint32) uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.synced <= c.marked+least {
		return 0
	}
	return c.synced
}

// writeMark writes a scan mark, unless it is 0.
func writeMark(file disk.File, id dfs.ChunkID, mark uint32) (err error) {
	if mark != 0 {
		_, err = file.WriteAt(encodeMark(scanMagic, id, mark), scanOff)
	}
	return err
}

// cut removes what a file has after its last record: zeros, torn records and free space.
func cut(file disk.File, end uint32) error { return file.Truncate(int64(end)) }
