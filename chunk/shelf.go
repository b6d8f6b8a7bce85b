package chunk

import (
	"dfs"
)

// A server may have millions of fragments, and uses few of them at a time. Those are in Store.fragments. All others
// are on the shelf, in a short form. A chunk is in one of the two maps, never in both.

// shelved is a fragment that nobody uses.
type shelved struct {
	session     dfs.SessionID
	end         uint32 // 0: the store knows only the name of the file
	volume      uint16 // index in Store.volumes
	fragment    uint8
	sealed      bool
	sealDurable bool
	marked      bool // the marks of the file say that all records are on disk
}

// use returns the fragment of a chunk, or nil. It recovers the file at the first use. The fragment stays off the
// shelf until done.
func (s *Store) use(id dfs.ChunkID) *fragment {
	for {
		s.mu.RLock()
		c := s.fragments[id]
		_, shelved := s.shelf[id]
		if c != nil {
			c.users.Add(1)
		}
		s.mu.RUnlock()
		switch {
		case shelved:
			if c = s.unshelve(id); c != nil {
				return c
			}
		case c == nil || c.loading == nil || c.volume.hung.Load():
			return c
		default:
			<-c.loading
			s.done(c)
		}
	}
}

// done ends what use began. c may be nil.
func (s *Store) done(c *fragment) {
	if c == nil || c.users.Add(-1) > 0 || !c.again {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fragments[c.id] == c && c.users.Load() == 0 {
		delete(s.fragments, c.id)
		s.shelf[c.id] = shelved{volume: c.volume.index, fragment: uint8(c.fragment)}
	}
}

// unshelve is use for a fragment on the shelf. It returns nil if the chunk is not there any more, or if its file
// turns out to be no fragment.
func (s *Store) unshelve(id dfs.ChunkID) *fragment {
	c := &fragment{id: id, named: true}
	c.users.Store(1)
	c.writeMu.Lock() // Delete, Restore and Close wait for the recovery of the file
	defer c.writeMu.Unlock()
	s.mu.Lock()
	e, ok := s.shelf[id]
	if !ok {
		s.mu.Unlock()
		return nil
	}
	c.volume, c.closed = s.volumes[e.volume], s.closed
	c.expand(e)
	s.keepLocked(c)
	spares := s.surplus[id]
	s.mu.Unlock()
	if c.loading == nil {
		return c
	}
	defer close(c.loading)
	return s.load(c, spares)
}

// expand gives a new fragment the state from the shelf. If the file is not recovered yet, the fragment only stands in
// for it, and serves nothing.
//
// +checklocksignore: the caller has just made the fragment
func (c *fragment) expand(e shelved) {
	c.fragment = uint32(e.fragment)
	if e.end == 0 {
		c.damaged, c.again, c.loading = true, true, make(chan struct{})
		return
	}
	c.session, c.sealed, c.sealDurable = e.session, e.sealed, e.sealDurable
	c.end, c.synced, c.recovered, c.zeroed = e.end, e.end, e.end, e.end
	if e.marked {
		c.marked = e.end
	}
}

// short returns the form of a fragment for the shelf. ok is false if that would lose a part of its state.
//
// +checklocksignore: the fragment has no user, and the caller holds Store.mu, so it gets none
func (c *fragment) short() (e shelved, ok bool) {
	e = shelved{
		session: c.session, end: c.end, volume: c.volume.index, fragment: uint8(c.fragment),
		sealed: c.sealed, sealDurable: c.sealDurable, marked: c.marked >= c.end,
	}
	guarded := !c.sealed && c.key.Load() != 0 // the key keeps other clients from sealing it
	return e, !guarded && !c.damaged && c.cutAt == 0 && c.failed == nil && c.named && c.synced == c.end
}

// keepLocked makes c the fragment of its chunk. From time to time it shelves those whose files are closed. So the
// bound of open files also bounds Store.fragments.
//
// +checklocks:s.mu
func (s *Store) keepLocked(c *fragment) {
	if len(s.fragments) >= s.shelveAt && !s.closed {
		for id, o := range s.fragments {
			if o.users.Load() > 0 || s.files.holds(o) {
				continue
			}
			if e, ok := o.short(); ok {
				delete(s.fragments, id)
				s.shelf[id] = e
			}
		}
		s.shelveAt = len(s.fragments) + s.files.max
	}
	delete(s.shelf, c.id)
	s.fragments[c.id] = c
}

// serves reports whether c is the fragment of a chunk. With nil it reports whether the store has none.
func (s *Store) serves(id dfs.ChunkID, c *fragment) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	_, shelved := s.shelf[id]
	return !shelved && s.fragments[id] == c
}

// peek returns the fragment of a chunk, or a copy if it is on the shelf, or nil. The caller only looks at it.
func (s *Store) peek(id dfs.ChunkID) *fragment {
	s.mu.RLock()
	defer s.mu.RUnlock()
	e, ok := s.shelf[id]
	if !ok {
		return s.fragments[id]
	}
	c := &fragment{id: id, volume: s.volumes[e.volume]}
	c.expand(e)
	return c
}

// Peek is Stat without a request to a disk. If the store has not read the file yet, the result is Unopened.
func (s *Store) Peek(id dfs.ChunkID) (Info, bool) {
	c := s.peek(id)
	if c == nil {
		return Info{}, false
	}
	info := c.info()
	if c.again {
		info.Damaged, info.Unopened = false, true
	}
	return info, true
}

// Unread reports whether the disk has failed to read a fragment's file or its end. The bytes may well be there.
func (s *Store) Unread(id dfs.ChunkID) bool {
	c := s.peek(id)
	return c != nil && (c.again || c.unread)
}

// chunksOn returns the chunks of a data folder, or with nil those of all folders, in no order.
func (s *Store) chunksOn(v *volume) []dfs.ChunkID {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var ids []dfs.ChunkID
	if v == nil {
		ids = make([]dfs.ChunkID, 0, len(s.fragments)+len(s.shelf))
	}
	for id, c := range s.fragments {
		if v == nil || c.volume == v {
			ids = append(ids, id)
		}
	}
	for id, e := range s.shelf {
		if v == nil || e.volume == v.index {
			ids = append(ids, id)
		}
	}
	return ids
}
