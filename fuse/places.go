package fuse

import (
	"strings"
	"sync"
)

// places is where the kernel has each folder that it knows. Unlike a file, a folder has one place there. When a lookup
// finds it in another folder, the kernel moves it, or fails: see movedFolders.
type places struct {
	mu sync.RWMutex
	of map[uint64]place // by node
	at map[entry]uint64
}

// entry is a name in a node.
type entry struct {
	folder uint64
	name   string
}

// place is where the kernel was last told that a folder is.
type place struct {
	entry
	unsure bool // the kernel had it in another folder before, and may still have it there
}

// find returns the place of a node. here says that it is e, and that the kernel was told of nothing else there since.
func (p *places) find(node uint64, e entry) (was place, known, here bool) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	was, known = p.of[node]
	return was, known, was.entry == e && p.at[e] == node
}

// has reports whether the kernel may have a folder at an entry.
func (p *places) has(e entry) bool { return p.nodeAt(e) != 0 }

// nodeAt returns the folder that the kernel may have at an entry; 0: none.
func (p *places) nodeAt(e entry) uint64 {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.at[e]
}

// tell notes that the kernel is about to get a folder at an entry. sure says that it has the folder there.
func (p *places) tell(node uint64, e entry, sure bool) {
	if was, _, here := p.find(node, e); here && !(sure && was.unsure) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	was, known := p.of[node]
	p.putLocked(node, e, !sure && known && (was.unsure || was.folder != e.folder))
}

// +checklocks:p.mu
func (p *places) putLocked(node uint64, e entry, unsure bool) {
	p.removeLocked(node)
	if p.of == nil {
		p.of, p.at = map[uint64]place{}, map[entry]uint64{}
	}
	e.name = strings.Clone(e.name)
	p.of[node], p.at[e] = place{e, unsure}, node
}

// +checklocks:p.mu
func (p *places) removeLocked(node uint64) {
	was, known := p.of[node]
	if !known {
		return
	}
	if p.at[was.entry] == node {
		delete(p.at, was.entry)
	}
	if delete(p.of, node); len(p.of) == 0 {
		p.of, p.at = nil, nil // a map never shrinks
	}
}

// renamed notes a rename through this kernel.
func (p *places) renamed(from, to entry, exchange bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	source, target := p.at[from], p.at[to]
	if source != 0 {
		p.putLocked(source, to, p.of[source].unsure)
	}
	if target != 0 && exchange {
		p.putLocked(target, from, p.of[target].unsure)
	}
}

// forget notes that the kernel has forgotten a node.
func (p *places) forget(node uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.removeLocked(node)
}

// above reports whether the kernel has a node above a folder, or as that folder.
func (p *places) above(node, folder uint64) bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	for range len(p.of) + 1 { // places that are unsure may form a ring
		if folder == node || folder == 0 {
			break
		}
		folder = p.of[folder].folder
	}
	return folder == node
}
