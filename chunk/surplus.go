package chunk

import (
	"fmt"
	"maps"
	"slices"

	"dfs"
	"dfs/chunk/record"
)

// A chunk has a surplus file if a data folder could not be read for a while: the fragment was restored
// in another folder, and then the first one came back. The store serves the better file. The other one
// is the surplus.

// Surplus returns the chunks that have files in more than one data folder.
func (s *Store) Surplus() []dfs.ChunkID {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Sorted(maps.Keys(s.surplus))
}

// DropSurplus verifies the served file of a chunk, and removes the others if it is whole. pace and the
// errors are those of Verify. After an error all files stay.
func (s *Store) DropSurplus(id dfs.ChunkID, pace func(bytes int) error) error {
	c := s.use(id)
	defer s.done(c)
	if c == nil {
		return fmt.Errorf("chunk %s: %w", id, dfs.ENOENT)
	}
	s.mu.RLock()
	extra := s.surplus[id]
	s.mu.RUnlock()
	for _, x := range extra {
		if x.again && !x.volume.reads() { // it may be the better file
			return fmt.Errorf("chunk %s: folder %s cannot be read: %w", id, x.volume.dir, dfs.EIO)
		}
		if x.fragment != c.fragment && id.Layout().Data() > 1 {
			return fmt.Errorf("chunk %s: folder %s has fragment %d, and %d is served: %w", id, x.volume.dir, x.fragment, c.fragment, dfs.ESTALE)
		}
	}
	if err := s.Verify(id, c.info().End, pace); err != nil {
		return err
	}
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	if !s.serves(id, c) {
		return fmt.Errorf("another request has changed chunk %s meanwhile: %w", id, dfs.ESTALE)
	}
	return s.removeSurplus(c)
}

// serveSurplus puts a surplus file that is whole up to end in place of the damaged one, which becomes the surplus. It reports
// whether there was one. That file may be the last good copy.
func (s *Store) serveSurplus(bad *fragment, end uint32, pace func(bytes int) error) bool {
	s.mu.RLock()
	extra := slices.Clone(s.surplus[bad.id])
	s.mu.RUnlock()
	i := slices.IndexFunc(extra, func(x *fragment) bool {
		same := x.fragment == bad.fragment || bad.id.Layout().Data() == 1
		return same && x.info().Sealed && x.path() != bad.path() && x.verifyFile(end, pace) == nil
	})
	if i < 0 {
		return false
	}
	bad.writeMu.Lock()
	defer bad.writeMu.Unlock()
	good := extra[i]
	extra[i] = &fragment{id: bad.id, fragment: bad.fragment, volume: bad.volume, damaged: true}
	s.mu.Lock()
	current := !s.closed && s.fragments[bad.id] == bad && slices.Contains(s.surplus[bad.id], good)
	if current {
		s.fragments[bad.id], s.surplus[bad.id] = good, extra
	}
	s.mu.Unlock()
	if !current {
		return false
	}
	bad.mu.Lock()
	bad.deleted = true
	bad.mu.Unlock()
	s.heads.Drop(bad.id)
	s.files.forget(bad)
	s.logger.Warn("fragment damaged; serving its other file", "damaged", bad.path(), "file", good.path())
	return true
}

// readSurplus reads a piece that is damaged in the served file from another one. Each file may be damaged elsewhere, so
// that none can take the place of the others.
func (s *Store) readSurplus(bad *fragment, p record.Piece, buf []byte) (record.Pages, bool) {
	s.mu.RLock()
	extra := s.surplus[bad.id]
	s.mu.RUnlock()
	for _, x := range extra {
		same := x.session == bad.session && (x.fragment == bad.fragment || bad.id.Layout().Data() == 1)
		if !same || x.damaged || p.Record >= x.info().End || x.volume.answers() != nil {
			continue
		}
		file, err := x.openByName()
		if err != nil {
			continue
		}
		p.Fragment = x.fragment
		out, err := record.Read(file, new(record.Cache), p, buf)
		if _ = file.Close(); err == nil { // it was only read
			return out, true
		}
	}
	return record.Pages{}, false
}

// removeSurplus removes the files of a chunk other than that of c.
//
// +checklocks:c.writeMu
func (s *Store) removeSurplus(c *fragment) error {
	s.mu.RLock()
	extra := s.surplus[c.id]
	s.mu.RUnlock()
	for _, x := range extra {
		if x.path() == c.path() {
			continue // the restored file has replaced it
		}
		if err := x.volume.fs.Remove(x.path()); err != nil && !isNotExist(err) {
			return fmt.Errorf("chunk %s: %w", c.id, verdict(err))
		}
	}
	s.mu.Lock()
	delete(s.surplus, c.id)
	s.mu.Unlock()
	return nil
}
