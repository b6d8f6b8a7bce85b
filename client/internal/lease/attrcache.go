package lease

import (
	"time"

	"dfs"
	"dfs/internal/activity"
)

// CacheAttr caches attributes, unless newer ones are cached: replies come in another order than the
// leader made them.
func (n *Entry) cacheAttr(attr *dfs.Attr) {
	if attr.Change >= n.Attr.Change && n.Ranges == nil {
		atime := n.Attr.Atime
		same := n.Cached && attr.Change == n.Attr.Change
		n.Attr, n.Cached, n.Leaf = *attr, true, !attr.IsDir()
		if same { // except for reads, which the client may have sent since
			n.Attr.Accessed(atime, atime)
		}
	}
}

// Invalidate drops all that is cached of the inode, also the expected results of changes.
//
// +checklocks:l.mu
func (l *Table) Invalidate(n *Entry) {
	n.Attr, n.Cached = dfs.Attr{}, false
	l.dropNames(n)
}

// CacheAttr caches attributes from a reply, if a lease covers them.
func (l *Table) CacheAttr(at RequestTime, attr *dfs.Attr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[attr.Ino]; n != nil && l.cacheable(attr.Ino, at) {
		n.cacheAttr(attr)
	}
}

// CacheAbsent caches that a name is absent, if the folder is known to exist.
func (l *Table) CacheAbsent(at RequestTime, parent dfs.Ino, name string) {
	l.mu.Lock()
	is := false
	if n := l.inodes[parent]; n != nil {
		is = n.Cached && n.Attr.Nlink >= 2
	}
	l.mu.Unlock()
	if is {
		l.CacheName(at, parent, name, 0)
	}
}

// CacheName caches which inode a name in a folder leads to; 0: the name is absent.
func (l *Table) CacheName(at RequestTime, parent dfs.Ino, name string, ino dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[parent]; n != nil && l.cacheable(parent, at) {
		l.SetName(n, name, ino)
		l.order.named(n, l.inodes[ino])
		l.WakeEvictLocked()
	}
}

// +checklocks:l.mu
func (l *Table) SetName(n *Entry, name string, ino dfs.Ino) {
	l.dropName(n, name)
	if ino == 0 && n.Whole() {
		return
	}
	if n.Names == nil {
		n.Names = map[string]dfs.Ino{}
	}
	n.Names[name] = ino
	l.names++
	if ino != 0 {
		n.entries++
	}
}

// dropName drops a cached name.
//
// +checklocks:l.mu
func (l *Table) dropName(n *Entry, name string) {
	if ino, had := n.Names[name]; had {
		delete(n.Names, name)
		l.names--
		if ino != 0 {
			n.entries--
		}
	}
}

// dropNames drops all cached names of a folder.
//
// +checklocks:l.mu
func (l *Table) dropNames(n *Entry) {
	l.names -= len(n.Names)
	n.Names, n.entries = nil, 0
}

// Usable reports whether the inode is as it is cached. It is not while the leader makes a change
// for this client, unless queued changes go first.
func (n *Entry) Usable() bool { return n.Busy == 0 || n.Queued > 0 }

// Whole reports whether all names in the folder are cached: a folder's size is how many it has.
func (n *Entry) Whole() bool { return n.Cached && uint64(n.entries) == n.Attr.Size }

// Find returns the inode that a name leads to, 0 if the name is absent. known says whether that is
// cached.
func (n *Entry) Find(name string) (ino dfs.Ino, known bool) {
	ino, known = n.Names[name]
	return ino, known || n.Whole()
}

// Attr returns cached attributes.
func (l *Table) Attr(ino dfs.Ino) (dfs.Attr, bool) {
	if !l.Valid() {
		return dfs.Attr{}, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.UseLocked(ino)
	if n == nil || !n.Cached || !n.Usable() {
		return dfs.Attr{}, false
	}
	return n.Attr, true
}

// Lookup looks a name up in memory: it returns attributes or ENOENT.
func (l *Table) Lookup(parent dfs.Ino, name string) (attr dfs.Attr, err error, known bool) {
	if !l.Valid() {
		return dfs.Attr{}, nil, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.UseLocked(parent)
	if n == nil || !n.Cached || !n.Usable() || !n.Attr.IsDir() || len(name) > dfs.NameMax || name == "." || name == ".." {
		return dfs.Attr{}, nil, false
	}
	ino, known := n.Find(name)
	if !known {
		return dfs.Attr{}, nil, false
	}
	if ino == 0 {
		return dfs.Attr{}, dfs.ENOENT, true
	}
	child := l.UseLocked(ino)
	if child == nil || !child.Cached || !child.Usable() {
		return dfs.Attr{}, nil, false
	}
	l.seen.Found(parent, ino)
	return child.Attr, nil, true
}

// Target returns where a symlink points, which never changes; empty if it is not cached.
func (l *Table) Target(ino dfs.Ino) string {
	if !l.Valid() {
		return ""
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.UseLocked(ino); n != nil && n.Cached && n.Usable() && n.Attr.Nlink > 0 {
		return n.extras().target
	}
	return ""
}

// SetTarget caches where a symlink points.
func (l *Table) SetTarget(ino dfs.Ino, target string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[ino]; n != nil {
		n.setTarget(target)
	}
}

// Child returns the cached inode of a name, 0 if there is none.
func (l *Table) Child(parent dfs.Ino, name string) dfs.Ino {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[parent]; n != nil {
		return n.Names[name]
	}
	return 0
}

// Free reports whether the name is absent, as far as that is cached.
func (l *Table) Free(parent dfs.Ino, name string) bool {
	if !l.Valid() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[parent]
	if n == nil || !n.Usable() {
		return false
	}
	ino, known := n.Find(name)
	return known && ino == 0
}

// FindPlaces looks for inodes among the cached names. It unlocks now and then, so that programs go on.
func (l *Table) FindPlaces(places map[dfs.Ino]activity.Place) {
	const step = 1024
	l.mu.Lock()
	defer l.mu.Unlock()
	looked := 0
	pause := func() {
		if looked++; looked%step == 0 {
			l.mu.Unlock()
			time.Sleep(50 * time.Microsecond)
			l.mu.Lock()
		}
	}
	for folder, n := range l.inodes {
		for name, ino := range n.Names {
			if _, wanted := places[ino]; wanted && n.extras().files == nil {
				places[ino] = activity.Place{Folder: folder, Name: name}
			}
			pause()
		}
		pause()
	}
}

// CachedAt returns the attributes at a name; nil if they are not cached. absent says that the name is free.
func CachedAt(l *Table, at NameIn) (attr *dfs.Attr, absent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	dir := l.Entry(at.Parent)
	if dir == nil {
		return nil, false
	}
	ino, known := dir.Find(at.Name)
	if n := l.Entry(ino); n != nil && n.Cached {
		attr = new(n.Attr)
	}
	return attr, known && ino == 0
}

// CacheAtime notes in cached attributes that the leader has this access time now.
func (l *Table) CacheAtime(ino dfs.Ino, at dfs.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[ino]; n != nil && n.Cached {
		n.Attr.Accessed(at, at)
	}
}

// TurnLacks reports whether the client has a turn on a polled folder, and does not know whether a name is in it.
func (l *Table) TurnLacks(folder dfs.Ino, name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[folder]
	if n == nil || !n.Polled || !n.Changeable() || !Nameable(name) {
		return false
	}
	_, known := n.Find(name)
	return !known
}

// IsNameless reports whether the cached attributes say that an inode has no name.
func (l *Table) IsNameless(ino dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[ino]
	return n != nil && n.Cached && n.Attr.Nlink == 0
}
