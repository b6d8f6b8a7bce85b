package fuse

import (
	"strings"
	"sync"
	"sync/atomic"
	"unsafe"
)

// places is where the kernel has each folder that it knows. Unlike a file, a folder has one place there. When a lookup
// finds it in another folder, the kernel moves it, or fails: see movedFolders.
type places struct {
	mu sync.RWMutex
	of map[uint64]place // by node
	at map[entry]uint64

	kept []keptPlace // those that were ever used; its capacity is the whole table
	free []*keptPlace
}

// keptPlace is a place in the takeover state. The next process needs no name: it only has to notice another folder.
type keptPlace struct {
	node   atomic.Uint64 // 0: it is free. A plain node has place.life where a stand-in has its counter
	folder atomic.Uint64 // 0: neither this one nor any later one was ever used
}

// placesBytes is the sparse memory for four million places.
const placesBytes = 64 << 20

// keepIn takes over the places of earlier processes, and keeps them for later ones.
func (p *places) keepIn(t *TakeoverState) {
	if t.places, _ = t.annex(placesAt, placesBytes); t.places == nil {
		return // the supervisor is of an older version
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	all := unsafe.Slice((*keptPlace)(unsafe.Pointer(&t.places[0])), placesBytes/unsafe.Sizeof(keptPlace{}))
	p.kept, p.of, p.at = all[:0], map[uint64]place{}, map[entry]uint64{}
	for i := 0; i < len(all) && all[i].folder.Load() != 0; i++ {
		k := &all[i]
		if p.kept = all[:i+1]; k.node.Load() == 0 {
			p.free = append(p.free, k)
		} else if node := k.node.Load(); route(node)&routeBits != 0 {
			p.of[node] = place{entry: entry{folder: k.folder.Load()}, kept: k}
		} else {
			p.of[node&(1<<standInShift-1)] = place{entry: entry{folder: k.folder.Load()}, life: uint16(node >> standInShift), kept: k}
		}
	}
}

// keepLocked returns nil if there is no room.
//
// +checklocks:p.mu
func (p *places) keepLocked(node, folder uint64) (k *keptPlace) {
	if last := len(p.free) - 1; last >= 0 {
		k, p.free = p.free[last], p.free[:last]
	} else if n := len(p.kept); n < cap(p.kept) {
		p.kept = p.kept[:n+1]
		k = &p.kept[n]
	} else {
		return nil
	}
	k.folder.Store(folder)
	k.node.Store(node)
	return k
}

// entry is a name in a node.
type entry struct {
	folder uint64
	name   string
}

// place is where the kernel was last told that a folder is.
type place struct {
	entry
	unsure bool       // the kernel had it in another folder before, and may still have it there
	life   uint16     // odd while this kernel has removed the folder; else its generation
	kept   *keptPlace // may be nil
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
	life := p.of[node].life
	if p.removeLocked(node); p.of == nil {
		p.of, p.at = map[uint64]place{}, map[entry]uint64{}
	}
	e.name = strings.Clone(e.name)
	p.of[node], p.at[e] = place{e, unsure, life, p.keepLocked(node|uint64(life)<<standInShift, e.folder)}, node
}

// +checklocks:p.mu
func (p *places) removeLocked(node uint64) {
	was, known := p.of[node]
	if !known {
		return
	}
	if was.kept != nil {
		was.kept.node.Store(0)
		p.free = append(p.free, was.kept)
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

// turn notes whether this kernel has removed a folder, and returns its generation. A removed folder stays empty for good while a
// program holds it. So one that comes back from the trash needs a new generation, for which the kernel makes a new inode.
func (p *places) turn(node uint64, removed bool) (generation uint64) {
	if x, known, _ := p.find(node, entry{}); !known || removed == (x.life%2 == 1) {
		return uint64(x.life)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	x, known := p.of[node]
	if known && node>>standInShift == 0 && removed != (x.life%2 == 1) {
		if x.life = (x.life + 1) % standInCount; x.kept != nil {
			x.kept.node.Store(node | uint64(x.life)<<standInShift)
		}
		p.of[node] = x
	}
	return uint64(x.life)
}

// forget notes that the kernel has forgotten a node. A new generation stays, because the kernel may mean the inode before it.
func (p *places) forget(node uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.of[node].life < 2 {
		p.removeLocked(node)
	}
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
