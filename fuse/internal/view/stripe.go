package view

import (
	"sync"
	"time"

	"dfs"
)

// stripe stores some views. The kernel may know millions of inodes, and has been told of most just one size. Their views take a
// third of the memory.
type stripe struct {
	mu     sync.Mutex
	full   map[dfs.Ino]*view
	plain  map[dfs.Ino]plainView
	edited view // a plain or a new one, between find and store; a variable of the caller would cost an allocation
}

// plainView is a view whose other fields are zero.
type plainView struct {
	size        uint64
	quiet, held time.Duration
	rights      Rights
}

func (p plainView) full() view {
	return view{sizes: sizes{told: p.size, most: p.size, done: p.size, least: p.size}, quiet: p.quiet, held: p.held, rights: p.rights}
}

// find returns the view of an inode, or an empty one. After a change, store must follow under the same hold of the lock.
//
// +checklocks:s.mu
func (s *stripe) find(ino dfs.Ino) (v *view, known bool) {
	if v = s.full[ino]; v != nil {
		return v, true
	}
	p, known := s.plain[ino]
	s.edited = p.full()
	return &s.edited, known
}

// store keeps the result of find.
//
// +checklocks:s.mu
func (s *stripe) store(ino dfs.Ino, v *view) {
	if v != &s.edited {
		return // it was changed in its place
	}
	if s.plain == nil {
		s.plain, s.full = map[dfs.Ino]plainView{}, map[dfs.Ino]*view{}
	}
	if p := (plainView{v.told, v.quiet, v.held, v.rights}); p.full() == *v {
		s.plain[ino] = p
		return
	}
	delete(s.plain, ino)
	s.full[ino] = new(*v)
}

// +checklocks:s.mu
func (s *stripe) drop(ino dfs.Ino) {
	delete(s.full, ino)
	if delete(s.plain, ino); len(s.plain)+len(s.full) == 0 {
		s.plain, s.full = nil, nil // a map never shrinks
	}
}
