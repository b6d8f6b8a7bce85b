package chunk

import (
	"fmt"

	"dfs"
	"dfs/chunk/record"
)

// Read returns the pages that hold a piece. It reads them to buf if buf is long enough. The result is
// shorter than the piece when the payload ends before it. Errors wrap a dfs.Errno:
//   - ENOENT: the chunk is not here, or has no acknowledged record at that offset;
//   - EIO: the checksums do not match, or the disk fails;
//   - EINVAL: the piece is malformed.
func (s *Store) Read(p record.Piece, buf []byte) (record.Pages, error) {
	s.stats.reads.Add(1)
	c := s.use(p.Chunk)
	defer s.done(c)
	if c == nil || c.fragment != p.Fragment && p.Chunk.Layout().Data() > 1 {
		return record.Pages{}, fmt.Errorf("fragment %d of chunk %s is not here: %w", p.Fragment, p.Chunk, dfs.ENOENT)
	}
	out, err := s.read(c, p, buf)
	if err != nil && isEIO(verdict(err)) {
		if other, ok := s.readSurplus(c, p, buf); ok {
			s.stats.badReads.Add(1)
			out, err = other, nil
		}
	}
	if err == nil {
		s.stats.readBytes.Add(uint64(len(out.Data)))
		return out, nil
	}
	err = fmt.Errorf("chunk %s: %w", p.Chunk, verdict(err))
	if isEIO(err) {
		s.stats.badReads.Add(1)
		s.logger.Warn("bad read", "file", c.path(), "record", p.Record, "err", err)
	}
	return record.Pages{}, err
}

// DiskOf returns the number of the disk that has a chunk, from 1 on, or 0 if the chunk is not here. The error is that of Hung.
func (s *Store) DiskOf(id dfs.ChunkID) (int, error) {
	if c := s.peek(id); c != nil {
		return int(c.volume.index) + 1, c.volume.answers()
	}
	return 0, nil
}

func (s *Store) read(c *fragment, p record.Piece, buf []byte) (record.Pages, error) {
	if c.damaged {
		return record.Pages{}, fmt.Errorf("it is damaged here: %w", dfs.EIO)
	}
	if p.Record < dfs.FirstRecord || p.Record%dfs.PageBytes != 0 || p.Len == 0 {
		return record.Pages{}, fmt.Errorf("%d bytes of a record at %d: %w", p.Len, p.Record, dfs.EINVAL)
	}
	c.mu.Lock()
	synced, deleted := c.synced, c.deleted
	c.mu.Unlock()
	if p.Record >= synced || deleted {
		return record.Pages{}, fmt.Errorf("it ends at %d, before record %d: %w", synced, p.Record, dfs.ENOENT)
	}
	file, err := s.files.acquire(c)
	if err != nil {
		if isNotExist(err) && !s.serves(p.Chunk, c) {
			err = fmt.Errorf("it was deleted: %w", dfs.ENOENT)
		}
		return record.Pages{}, err
	}
	defer s.files.release(c)
	p.Fragment = c.fragment
	return record.Read(file, &s.heads, p, buf)
}
