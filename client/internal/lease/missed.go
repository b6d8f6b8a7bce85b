package lease

import (
	"slices"

	"dfs"
	"dfs/proto/metapb"
)

// When the leader recalls the lease on a folder, the client keeps its cached names aside. The leader notes which names
// change from then on, and sends those with the next lease. So mounts that share a folder need no lookup for each name.

// Bounds of kept names.
const (
	keptFolders = 16
	keptShare   = 4 // they take at most this part of the bound of cached names
	keptLookups = 4 // lookups that ask for missed names in vain, before the client drops the folder's names
)

// KeepNames keeps the names of a folder whose lease ends. It reports whether the leader has to note changes from now on.
//
// +checklocks:l.mu
func (l *Table) KeepNames(n *Entry, serial uint64) bool {
	if n.Leaf || n.extras().files != nil || !l.TakesTurns.Load() {
		return false
	}
	if old := l.keptOf(n.Ino); old != nil && len(old.Names) > len(n.Names) {
		return false // the leader still notes changes since the earlier lease
	}
	l.dropKept(n.Ino)
	k := n.stale(n.Names)
	k.Serial, l.kept = serial, append(l.kept, k)
	_, namesMax := l.bounds()
	for i, names := len(l.kept)-1, 0; i >= 0; i-- { // the newest stay
		if names += len(l.kept[i].Names); names > namesMax/keptShare || len(l.kept)-i > keptFolders {
			l.kept = slices.Delete(l.kept, 0, i+1)
			break
		}
	}
	return len(l.kept) > 0
}

// +checklocks:l.mu
func (l *Table) keptOf(folder dfs.Ino) *Entry {
	for _, k := range l.kept {
		if k.Ino == folder {
			return k
		}
	}
	return nil
}

// +checklocks:l.mu
func (l *Table) dropKept(folder dfs.Ino) {
	l.kept = slices.DeleteFunc(l.kept, func(k *Entry) bool { return k.Ino == folder })
}

// drop forgets one name of a stale folder.
func (n *Entry) drop(name string) {
	if n.Names[name] != 0 {
		n.entries--
	}
	delete(n.Names, name)
}

// MayAskMissed counts a lookup in a folder, and reports whether the client should ask for its missed names instead.
func (l *Table) MayAskMissed(folder dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keptOf(folder)
	// A lookup may hold the folder's lock in the kernel. A change of permissions would wait for that, and this request for the change.
	if k == nil || l.on.HasNames(folder) {
		return false
	}
	if k.used++; k.used > keptLookups {
		l.dropKept(folder)
	}
	return k.used <= keptLookups
}

// KeptSerial returns the serial under which the client keeps names of a folder; 0: it keeps none.
func (l *Table) KeptSerial(folder dfs.Ino) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.keptOf(folder); k != nil {
		return k.Serial
	}
	return 0
}

// ResumeNames makes kept names cached ones again, with the changes that the client has missed.
func (l *Table) ResumeNames(at RequestTime, folder dfs.Ino, serial uint64, missed *metapb.MissedNames) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keptOf(folder)
	if k == nil || k.Serial != serial || !l.cacheable(folder, at) {
		return
	}
	l.dropKept(folder)
	if missed == nil {
		return
	}
	for _, m := range missed.Names {
		k.drop(string(m.Name))
	}
	n := l.inodes[folder]
	newer := n.Names
	l.names += len(k.Names) - len(newer)
	n.Names, n.entries = k.Names, k.entries
	l.seen.Resumed(folder)
	for _, m := range missed.Names {
		if name := string(m.Name); Nameable(name) {
			l.SetName(n, name, dfs.Ino(m.Ino))
		}
	}
	for name, ino := range newer {
		l.SetName(n, name, ino)
	}
	l.WakeEvictLocked()
}
