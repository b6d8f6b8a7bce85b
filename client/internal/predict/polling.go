package predict

import (
	"sync"
	"sync/atomic"
	"time"

	"dfs"
)

// Bounds of polling.
const (
	pollsMin  = 2                     // lookups of one absent name in a row
	pollPause = 50 * time.Millisecond // a program that looks less often has other work, and must not wait
)

type nameIn struct {
	parent dfs.Ino
	name   string
}

// Detector notices that programs do nothing in a folder but look for one absent name. See docs/internals/sharing.md.
type Detector struct {
	folder atomic.Uint64 // of at; lookups elsewhere need no lock

	mu    sync.Mutex
	at    nameIn
	times int
	last  time.Time

	// A program that has found its name goes on to the next one, so one lookup is enough there.
	foundIn dfs.Ino
	found   time.Time
}

// LookedUp notes the result of a lookup.
func (p *Detector) LookedUp(parent dfs.Ino, name string, absent bool) {
	at := nameIn{parent, name}
	if !absent && p.folder.Load() != uint64(at.parent) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !absent {
		if p.End(at.parent); at == p.at {
			p.foundIn, p.found = at.parent, time.Now()
		}
		return
	}
	if at != p.at || p.folder.Load() == 0 {
		p.at, p.times = at, 0
		p.folder.Store(uint64(at.parent))
	}
	p.times, p.last = p.times+1, time.Now()
}

// End notes that a program does something else in a folder.
func (p *Detector) End(folder dfs.Ino) { p.folder.CompareAndSwap(uint64(folder), 0) }

// Awaited returns the name that programs poll for in a folder; nil if there is none. expects says that they have just
// found the one before.
func (p *Detector) Awaited(folder dfs.Ino) (name []byte, expects bool) {
	if p.folder.Load() != uint64(folder) {
		return nil, false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	again := p.foundIn == folder && time.Since(p.found) < pollPause
	if p.at.parent != folder || p.times < pollsMin && !again || time.Since(p.last) > pollPause {
		return nil, false
	}
	return []byte(p.at.name), again
}
