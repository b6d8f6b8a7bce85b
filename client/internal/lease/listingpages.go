package lease

import (
	"slices"
	"sort"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// listingPages is the last replies with entries of folders. The kernel lists a folder in small parts, and asks once
// more at the end. One reply serves many of these calls. Table.Mu guards it.
type listingPages struct {
	pages [4]listingPage
	next  int // the one to be replaced
}

// listingPage is the entries of a folder behind a cookie, without attributes. It counts as long as the reply could be cached.
type listingPage struct {
	folder  dfs.Ino
	at      RequestTime
	from    uint64
	entries []*metapb.DirEntry
	end     bool
	parent  dfs.Ino
}

// List is a part of a folder, as client.Listing describes it.
type List struct {
	Entries []dfs.Entry
	End     bool
	Parent  dfs.Ino
}

// CachePage keeps a reply. It takes the attributes out of it.
func (l *Table) CachePage(at RequestTime, folder dfs.Ino, from uint64, reply *metapb.ReadDirReply) {
	for _, e := range reply.Entries {
		e.Attr = nil
	}
	l.Mu.Lock()
	defer l.Mu.Unlock()
	p := &l.pages
	i := slices.IndexFunc(p.pages[:], func(o listingPage) bool { return o.folder == folder })
	if i < 0 {
		i, p.next = p.next, (p.next+1)%len(p.pages)
	}
	p.pages[i] = listingPage{folder: folder, at: at, from: from, entries: reply.Entries, end: reply.End, parent: dfs.Ino(reply.Parent)}
}

// dropBelow drops the pages of the folders in some folders.
func (p *listingPages) dropBelow(parents ...dfs.Ino) {
	for i := range p.pages {
		if slices.Contains(parents, p.pages[i].parent) {
			p.pages[i] = listingPage{}
		}
	}
}

// pageOf returns the page of a folder, if it still counts.
//
// +checklocks:l.Mu
func (l *Table) pageOf(folder dfs.Ino) *listingPage {
	for i := range l.pages.pages {
		if p := &l.pages.pages[i]; p.folder == folder && l.cacheable(folder, p.at) {
			return p
		}
	}
	return nil
}

// HasPage reports whether a part of the folder's listing is cached.
func (l *Table) HasPage(folder dfs.Ino) bool {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return l.pageOf(folder) != nil
}

// List is ReadDir from memory, with cached attributes. at is the request time of the entries.
func (l *Table) List(folder dfs.Ino, cookie uint64, limit int, plus bool) (list List, at RequestTime, known bool) {
	if !l.Valid() {
		return List{}, 0, false
	}
	l.Mu.Lock()
	defer l.Mu.Unlock()
	p := l.pageOf(folder)
	if p == nil || p.from > cookie {
		return List{}, 0, false
	}
	rest := p.entries[sort.Search(len(p.entries), func(i int) bool { return p.entries[i].Cookie > cookie }):]
	if len(rest) == 0 && !p.end {
		return List{}, 0, false
	}
	list = List{Entries: make([]dfs.Entry, min(limit, len(rest))), End: p.end && len(rest) <= limit, Parent: p.parent}
	for i := range list.Entries {
		e := &list.Entries[i]
		if *e = EntryFromProto(rest[i]); !plus {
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
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return slices.ContainsFunc(entries, func(e *metapb.DirEntry) bool {
		n := l.Entry(dfs.Ino(e.Ino))
		return n != nil && e.Attr != nil && (n.Queued > 0 || n.Attr.Change > e.Attr.Change)
	})
}

// EntryFromProto converts an entry of a listing.
func EntryFromProto(e *metapb.DirEntry) dfs.Entry {
	entry := dfs.Entry{Name: string(e.Name), Ino: dfs.Ino(e.Ino), Type: e.Type, Cookie: e.Cookie}
	if e.Attr != nil {
		entry.Attr = rpc.AttrFromProto(e.Attr)
	}
	return entry
}
