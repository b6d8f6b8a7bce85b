package chunk

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"

	"dfs"
	"dfs/chunk/record"
	"dfs/internal/disk"
)

// Span is a part of a fragment's file, in bytes.
type Span struct{ From, To uint32 }

// holeMin is the smallest span that becomes a hole. Its first page stays.
const holeMin = 4 * dfs.PageBytes

// Reclaim frees the space of dead records in a sealed chunk. Dead is what lies between the first record
// and end, and is not in live, a list of whole records in order. It returns the number of bytes freed.
// If it finds anything but whole records and holes, it changes nothing. Errors wrap a dfs.Errno.
//
// Before it frees a span, it writes a block with the length of the hole, and syncs it. A crash that tears
// this block damages the fragment, which is then restored from other servers. So the leader never asks two
// servers at once to reclaim one chunk.
func (s *Store) Reclaim(id dfs.ChunkID, end uint32, live []Span) (freed int64, err error) {
	if err := s.Hung(id); err != nil {
		return 0, fmt.Errorf("chunk %s: %w", id, err)
	}
	if _, err := s.Seal(id); err != nil { // after a crash, a start must not read this file from its first record
		return 0, err
	}
	c := s.use(id)
	defer s.done(c)
	if c == nil {
		return 0, fmt.Errorf("chunk %s: %w", id, dfs.ENOENT)
	}
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	if c.closed {
		return 0, verdict(ErrClosed)
	}
	c.mu.Lock()
	synced, deleted := c.synced, c.deleted
	c.mu.Unlock()
	if deleted || end > synced {
		return 0, fmt.Errorf("chunk %s ends at %d here, not at %d: %w", id, synced, end, dfs.EINVAL)
	}
	file, err := s.files.acquire(c)
	if err != nil {
		return 0, fmt.Errorf("chunk %s: %w", id, verdict(err))
	}
	defer s.files.release(c)
	var dead []Span
	at := uint32(dfs.FirstRecord)
	for _, l := range slices.Concat(live, []Span{{end, end}}) {
		if l.From < at || l.To < l.From || l.To > end {
			return 0, fmt.Errorf("chunk %s: live bytes from %d to %d after %d: %w", id, l.From, l.To, at, dfs.EINVAL)
		}
		if l.From-at >= holeMin {
			dead = append(dead, Span{at, l.From})
		}
		at = l.To
	}
	c.holed.Add(1)
	defer c.holed.Add(1)
	if freed, err = c.makeHoles(file, dead); err != nil {
		return 0, fmt.Errorf("chunk %s: %w", id, verdict(err))
	}
	s.heads.Drop(id)
	return freed, nil
}

// makeHoles makes a hole of each span of whole records and holes, with one sync for all. It also makes existing holes again,
// because a crash may have come after the block was written and before the space was freed.
func (c *fragment) makeHoles(file disk.File, dead []Span) (freed int64, err error) {
	if len(dead) == 0 {
		return 0, nil
	}
	for _, d := range dead {
		end := d.From
		err = c.eachHeader(file, d, func(h record.Header) {
			if end += h.Space(); h.Hole == 0 {
				freed += int64(h.Space())
			}
		})
		if err == nil && end != d.To {
			err = fmt.Errorf("its last record ends at %d: %w", end, dfs.EINVAL)
		}
		if err != nil {
			return 0, fmt.Errorf("hole from %d to %d: %w", d.From, d.To, err)
		}
	}
	for _, d := range dead {
		if _, err := file.WriteAt(record.EncodeHole(record.Header{Chunk: c.id, Fragment: c.fragment, Offset: d.From, Hole: d.To - d.From}), int64(d.From)); err != nil {
			return 0, err
		}
	}
	if err := file.Sync(); err != nil {
		return 0, err
	}
	for _, d := range dead {
		if err := file.Punch(int64(d.From)+dfs.PageBytes, int64(d.To-d.From)-dfs.PageBytes); errors.Is(err, syscall.EOPNOTSUPP) {
			return 0, nil // no space, but no harm
		} else if err != nil {
			return 0, err
		}
	}
	return freed, nil
}

// eachHeader calls fn for the records and holes that begin in a span.
func (c *fragment) eachHeader(file disk.File, d Span, fn func(record.Header)) (err error) {
	block := make([]byte, dfs.PageBytes)
	for off := d.From; off < d.To; {
		if _, err := file.ReadAt(block, int64(off)); err != nil && err != io.EOF {
			return err
		}
		h, is := record.DecodeHole(block, off)
		if !is {
			if h, err = record.Decode(block, off); err != nil {
				return err
			}
		}
		if h.Chunk != c.id || h.Fragment != c.fragment || h.Space() > dfs.ChunkBytes {
			return fmt.Errorf("what begins at %d ends at %d: %w", off, off+h.Space(), dfs.EINVAL)
		}
		fn(h)
		off += h.Space()
	}
	return nil
}

// Holes returns where a fragment's holes begin and end, in turn. It reads the header of each record before end.
func (s *Store) Holes(id dfs.ChunkID, end uint32) (edges []uint32, err error) {
	c := s.use(id)
	defer s.done(c)
	if c == nil {
		return nil, fmt.Errorf("chunk %s: %w", id, dfs.ENOENT)
	}
	file, err := s.files.acquire(c)
	if err != nil {
		return nil, fmt.Errorf("chunk %s: %w", id, verdict(err))
	}
	defer s.files.release(c)
	read := func() error {
		edges = nil
		return c.eachHeader(file, Span{dfs.FirstRecord, end}, func(h record.Header) {
			if h.Hole > 0 {
				edges = append(edges, h.Offset, min(h.Offset+h.Hole, end))
			}
		})
	}
	if read() == nil {
		return edges, nil
	}
	c.writeMu.Lock() // Reclaim may have made holes meanwhile
	defer c.writeMu.Unlock()
	if err := read(); err != nil {
		return nil, fmt.Errorf("chunk %s: %w", id, verdict(err))
	}
	return edges, nil
}
