package lease

import (
	"slices"
	"sort"

	"dfs"
	"dfs/proto/metapb"
)

// listingPage gives some cached names of a folder their order: it is the last reply with entries behind a cookie. The kernel lists a
// folder in small parts, and asks once more at the end. One reply serves many of these calls. It counts as long as the reply could
// be cached.
type listingPage struct {
	at     RequestTime
	from   uint64
	order  []listedName
	end    bool
	parent dfs.Ino
}

// listedName is what a listing says of a name beyond Entry.Names.
type listedName struct {
	name   string
	cookie uint64
	typ    uint32
}

const listedMax = 4 // folders that have a listingPage

// List is a part of a folder, as client.Listing describes it.
type List struct {
	Entries []dfs.Entry
	End     bool
	Parent  dfs.Ino
}

// CachePage keeps the order of a reply whose names are cached.
func (l *Table) CachePage(at RequestTime, folder dfs.Ino, from uint64, reply *metapb.ReadDirReply) {
	p := &listingPage{at: at, from: from, order: make([]listedName, len(reply.Entries)), end: reply.End, parent: dfs.Ino(reply.Parent)}
	for i, e := range reply.Entries {
		p.order[i] = listedName{string(e.Name), e.Cookie, e.Type}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.cacheable(folder, at) {
		return
	}
	if l.inodes[folder].changeExtras().page = p; !slices.Contains(l.listed[:], folder) {
		if oldest := l.inodes[l.listed[0]]; oldest != nil {
			oldest.changeExtras().page = nil
		}
		copy(l.listed[:], l.listed[1:])
		l.listed[listedMax-1] = folder
	}
}

// dropPagesBelow drops the pages of the folders in some folders.
//
// +checklocks:l.mu
func (l *Table) dropPagesBelow(parents ...dfs.Ino) {
	for _, folder := range l.listed {
		if p := l.pageOf(folder); p != nil && slices.Contains(parents, p.parent) {
			l.inodes[folder].changeExtras().page = nil
		}
	}
}

// pageOf returns the page of a folder, if it still counts.
//
// +checklocks:l.mu
func (l *Table) pageOf(folder dfs.Ino) *listingPage {
	if n := l.inodes[folder]; n != nil {
		if p := n.extras().page; p != nil && l.cacheable(folder, p.at) {
			return p
		}
	}
	return nil
}

// evictNames drops the cached names of a folder, except those that a program is listing.
//
// +checklocks:l.mu
func (l *Table) evictNames(n *Entry) {
	names, p := n.Names, l.pageOf(n.Ino)
	if l.dropNames(n); p == nil {
		return
	}
	for _, e := range p.order {
		if ino := names[e.name]; ino != 0 {
			l.SetName(n, e.name, ino)
		}
	}
}

// HasPage reports whether a part of the folder's listing is cached.
func (l *Table) HasPage(folder dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pageOf(folder) != nil
}

// List is ReadDir from memory, with cached attributes. at is the request time of the entries.
func (l *Table) List(folder dfs.Ino, cookie uint64, limit int, plus bool) (list List, at RequestTime, known bool) {
	if !l.Valid() {
		return List{}, 0, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.pageOf(folder)
	if p == nil || p.from > cookie {
		return List{}, 0, false
	}
	rest := p.order[sort.Search(len(p.order), func(i int) bool { return p.order[i].cookie > cookie }):]
	if len(rest) == 0 && !p.end {
		return List{}, 0, false
	}
	list = List{Entries: make([]dfs.Entry, min(limit, len(rest))), End: p.end && len(rest) <= limit, Parent: p.parent}
	names := l.inodes[folder].Names
	for i := range list.Entries {
		e := &list.Entries[i]
		*e = dfs.Entry{Name: rest[i].name, Ino: names[rest[i].name], Type: rest[i].typ, Cookie: rest[i].cookie}
		if e.Ino == 0 {
			return List{}, 0, false
		}
		if !plus {
			continue
		}
		n := l.UseLocked(e.Ino)
		if n == nil || !n.Cached || !n.Usable() {
			return List{}, 0, false
		}
		e.Attr = n.Attr
	}
	return list, p.at, true
}

// LacksChanges reports whether the leader has listed attributes that the client has changed in memory.
func LacksChanges(l *Table, entries []*metapb.DirEntry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(entries, func(e *metapb.DirEntry) bool {
		n := l.Entry(dfs.Ino(e.Ino))
		return n != nil && e.Attr != nil && (n.Queued > 0 || n.Attr.Change > e.Attr.Change)
	})
}
