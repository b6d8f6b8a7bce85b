package client

import (
	"context"
	"slices"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// When the leader recalls the lease on a folder, the client keeps its cached names aside. The leader notes which names
// change from then on, and sends those with the next lease. So mounts that share a folder need no lookup for each name.

// Bounds of kept names.
const (
	keptFolders = 16
	keptShare   = 4 // they take at most this part of the bound of cached names
	keptLookups = 4 // lookups that ask for missed names in vain, before the client drops the folder's names
)

// keepNames keeps the names of a folder whose lease ends. It reports whether the leader has to note changes from now on.
//
// +checklocks:l.mu
func (l *leases) keepNames(n *cachedInode, serial uint64) bool {
	if n.leaf || !l.takesTurns.Load() {
		return false
	}
	if old := l.keptOf(n.ino); old != nil && len(old.names) > len(n.names) {
		return false // the leader still notes changes since the earlier lease
	}
	l.dropKept(n.ino)
	k := n.stale(n.names)
	k.serial, l.kept = serial, append(l.kept, k)
	_, namesMax := l.bounds()
	for i, names := len(l.kept)-1, 0; i >= 0; i-- { // the newest stay
		if names += len(l.kept[i].names); names > namesMax/keptShare || len(l.kept)-i > keptFolders {
			l.kept = slices.Delete(l.kept, 0, i+1)
			break
		}
	}
	return len(l.kept) > 0
}

// +checklocks:l.mu
func (l *leases) keptOf(folder dfs.Ino) *cachedInode {
	for _, k := range l.kept {
		if k.ino == folder {
			return k
		}
	}
	return nil
}

// +checklocks:l.mu
func (l *leases) dropKept(folder dfs.Ino) {
	l.kept = slices.DeleteFunc(l.kept, func(k *cachedInode) bool { return k.ino == folder })
}

// drop forgets one name of a stale folder.
func (n *cachedInode) drop(name string) {
	if n.names[name] != 0 {
		n.entries--
	}
	delete(n.names, name)
}

// mayAskMissed counts a lookup in a folder, and reports whether the client should ask for its missed names instead.
func (l *leases) mayAskMissed(folder dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keptOf(folder)
	// A lookup may hold the folder's lock in the kernel. A change of permissions would wait for that, and this request for the change.
	if k == nil || l.on.hasNames(folder) {
		return false
	}
	if k.used++; k.used > keptLookups {
		l.dropKept(folder)
	}
	return k.used <= keptLookups
}

// keptSerial returns the serial under which the client keeps names of a folder; 0: it keeps none.
func (l *leases) keptSerial(folder dfs.Ino) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.keptOf(folder); k != nil {
		return k.serial
	}
	return 0
}

// askMissed requests the missed names of a folder in place of a lookup. It reports whether the name may be cached now.
func (fs *FS) askMissed(ctx context.Context, folder dfs.Ino) bool {
	if !fs.leases.mayAskMissed(folder) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, prefetchWait)
	defer cancel()
	_, _, err := fs.askAttr(ctx, folder, false)
	return err == nil
}

// cacheMissed takes over the reply to a request that has named the serial of kept names.
func (fs *FS) cacheMissed(at requestTime, folder dfs.Ino, serial uint64, reply *metapb.GetAttrReply) {
	if len(reply.Leases) == 0 {
		return // a later request may do better
	}
	fs.leases.resumeNames(at, folder, serial, reply.Missed)
	for _, f := range reply.Missed.GetFiles() {
		attr := rpc.AttrFromProto(f.Attr)
		fs.leases.cacheAttr(at, &attr)
		if len(f.Extents) > 0 {
			fs.leases.cacheExtents(at, &attr, f.Extents)
		}
		fs.noteAttr(attr)
		fs.joinTurn(attr.Ino, folder)
	}
}

// resumeNames makes kept names cached ones again, with the changes that the client has missed.
func (l *leases) resumeNames(at requestTime, folder dfs.Ino, serial uint64, missed *metapb.MissedNames) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keptOf(folder)
	if k == nil || k.serial != serial || !l.cacheable(folder, at) {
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
	newer := n.names
	l.names += len(k.names) - len(newer)
	n.names, n.entries = k.names, k.entries
	l.seen.Resumed(folder)
	for _, m := range missed.Names {
		if name := string(m.Name); nameable(name) {
			l.setName(n, name, dfs.Ino(m.Ino))
		}
	}
	for name, ino := range newer {
		l.setName(n, name, ino)
	}
	l.wakeEvictLocked()
}
