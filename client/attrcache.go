package client

import (
	"dfs"
)

// cacheAttr caches attributes, unless newer ones are cached: replies come in another order than the
// leader made them.
func (n *cachedInode) cacheAttr(attr *dfs.Attr) {
	if attr.Change >= n.attr.Change && n.stripes == nil {
		atime := n.attr.Atime
		same := n.cached && attr.Change == n.attr.Change
		n.attr, n.cached, n.leaf = *attr, true, !attr.IsDir()
		if same { // except for reads, which the client may have sent since
			n.attr.Accessed(atime, atime)
		}
	}
}

// invalidate drops all that is cached of the inode, also the expected results of changes.
//
// +checklocks:l.mu
func (l *leases) invalidate(n *cachedInode) {
	n.attr, n.cached = dfs.Attr{}, false
	l.dropNames(n)
}

// cacheAttr caches attributes from a reply, if a lease covers them.
func (l *leases) cacheAttr(at requestTime, attr *dfs.Attr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[attr.Ino]; n != nil && l.cacheable(attr.Ino, at) {
		n.cacheAttr(attr)
	}
}

// cacheAbsent caches that a name is absent, if the folder is known to exist.
func (l *leases) cacheAbsent(at requestTime, parent dfs.Ino, name string) {
	l.mu.Lock()
	is := false
	if n := l.inodes[parent]; n != nil {
		is = n.cached && n.attr.Nlink >= 2
	}
	l.mu.Unlock()
	if is {
		l.cacheName(at, parent, name, 0)
	}
}

// cacheName caches which inode a name in a folder leads to; 0: the name is absent.
func (l *leases) cacheName(at requestTime, parent dfs.Ino, name string, ino dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[parent]; n != nil && l.cacheable(parent, at) {
		l.setName(n, name, ino)
		l.wakeEvictLocked()
	}
}

// +checklocks:l.mu
func (l *leases) setName(n *cachedInode, name string, ino dfs.Ino) {
	l.dropName(n, name)
	if ino == 0 && n.whole() {
		return
	}
	if n.names == nil {
		n.names = map[string]dfs.Ino{}
	}
	n.names[name] = ino
	l.names++
	if ino != 0 {
		n.entries++
	}
}

// dropName drops a cached name.
//
// +checklocks:l.mu
func (l *leases) dropName(n *cachedInode, name string) {
	if ino, had := n.names[name]; had {
		delete(n.names, name)
		l.names--
		if ino != 0 {
			n.entries--
		}
	}
}

// dropNames drops all cached names of a folder.
//
// +checklocks:l.mu
func (l *leases) dropNames(n *cachedInode) {
	l.names -= len(n.names)
	n.names, n.entries = nil, 0
}

// usable reports whether the inode is as it is cached. It is not while the leader makes a change
// for this client, unless queued changes go first.
func (n *cachedInode) usable() bool { return n.busy == 0 || n.queued > 0 }

// whole reports whether all names in the folder are cached: a folder's size is how many it has.
func (n *cachedInode) whole() bool { return n.cached && uint64(n.entries) == n.attr.Size }

// find returns the inode that a name leads to, 0 if the name is absent. known says whether that is
// cached.
func (n *cachedInode) find(name string) (ino dfs.Ino, known bool) {
	ino, known = n.names[name]
	return ino, known || n.whole()
}

// attr returns cached attributes.
func (l *leases) attr(ino dfs.Ino) (dfs.Attr, bool) {
	if !l.valid() {
		return dfs.Attr{}, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.useLocked(ino)
	if n == nil || !n.cached || !n.usable() {
		return dfs.Attr{}, false
	}
	return n.attr, true
}

// lookup looks a name up in memory: it returns attributes or ENOENT.
func (l *leases) lookup(parent dfs.Ino, name string) (attr dfs.Attr, err error, known bool) {
	if !l.valid() {
		return dfs.Attr{}, nil, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.useLocked(parent)
	if n == nil || !n.cached || !n.usable() || !n.attr.IsDir() || len(name) > dfs.NameMax || name == "." || name == ".." {
		return dfs.Attr{}, nil, false
	}
	ino, known := n.find(name)
	if !known {
		return dfs.Attr{}, nil, false
	}
	if ino == 0 {
		return dfs.Attr{}, dfs.ENOENT, true
	}
	child := l.useLocked(ino)
	if child == nil || !child.cached || !child.usable() {
		return dfs.Attr{}, nil, false
	}
	l.seen.Found(parent, ino)
	return child.attr, nil, true
}

// target returns where a symlink points, which never changes; empty if it is not cached.
func (l *leases) target(ino dfs.Ino) string {
	if !l.valid() {
		return ""
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.useLocked(ino); n != nil && n.cached && n.usable() && n.attr.Nlink > 0 {
		return n.target
	}
	return ""
}

func (l *leases) setTarget(ino dfs.Ino, target string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[ino]; n != nil {
		n.target = target
	}
}

// child returns the cached inode of a name, 0 if there is none.
func (l *leases) child(parent dfs.Ino, name string) dfs.Ino {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[parent]; n != nil {
		return n.names[name]
	}
	return 0
}

// free reports whether the name is absent, as far as that is cached.
func (l *leases) free(parent dfs.Ino, name string) bool {
	if !l.valid() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[parent]
	if n == nil || !n.usable() {
		return false
	}
	ino, known := n.find(name)
	return known && ino == 0
}
