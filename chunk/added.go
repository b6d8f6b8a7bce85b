package chunk

import "dfs"

// addedMax bounds the list of new chunks of a store whose user does not take it.
const addedMax = 1 << 16

// TakeAdded returns the chunks that have got a file since the last call, or since Open. With whole false there were too
// many, and the list lacks some.
func (s *Store) TakeAdded() (added []dfs.ChunkID, whole bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	added, s.added = s.added, nil
	return added, len(added) < addedMax
}

// +checklocks:s.mu
func (s *Store) noteAddedLocked(id dfs.ChunkID) {
	s.highest = max(s.highest, id.Seq())
	if len(s.added) < addedMax {
		s.added = append(s.added, id)
	}
}

// Highest returns the highest sequence number of the chunks that have had a file here since Open.
func (s *Store) Highest() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.highest
}

// Has reports whether a chunk has a file here. It does not touch the disk.
func (s *Store) Has(id dfs.ChunkID) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	_, shelved := s.shelf[id]
	return shelved || s.fragments[id] != nil
}
