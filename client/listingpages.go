package client

import (
	"slices"
	"sort"

	"dfs"
	"dfs/proto/metapb"
)

// listingPages is the last replies with entries of folders. The kernel lists a folder in small parts, and asks once
// more at the end. One reply serves many of these calls. leases.mu guards it.
type listingPages struct {
	pages [4]listingPage
	next  int // the one to be replaced
}

// listingPage is the entries of a folder behind a cookie, without attributes. It counts as long as the reply could be cached.
type listingPage struct {
	folder  dfs.Ino
	at      requestTime
	from    uint64
	entries []*metapb.DirEntry
	end     bool
	parent  dfs.Ino
}

// cachedList is a part of a folder, as client.Listing describes it.
type cachedList struct {
	Entries []dfs.Entry
	End     bool
	Parent  dfs.Ino
}

// cachePage keeps a reply. It takes the attributes out of it.
func (l *leases) cachePage(at requestTime, folder dfs.Ino, from uint64, reply *metapb.ReadDirReply) {
	for _, e := range reply.Entries {
		e.Attr = nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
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
// +checklocks:l.mu
func (l *leases) pageOf(folder dfs.Ino) *listingPage {
	for i := range l.pages.pages {
		if p := &l.pages.pages[i]; p.folder == folder && l.cacheable(folder, p.at) {
			return p
		}
	}
	return nil
}

func (l *leases) hasPage(folder dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pageOf(folder) != nil
}

// list is ReadDir from memory, with cached attributes. at is the request time of the entries.
func (l *leases) list(folder dfs.Ino, cookie uint64, limit int, plus bool) (list cachedList, at requestTime, known bool) {
	if !l.valid() {
		return cachedList{}, 0, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.pageOf(folder)
	if p == nil || p.from > cookie {
		return cachedList{}, 0, false
	}
	rest := p.entries[sort.Search(len(p.entries), func(i int) bool { return p.entries[i].Cookie > cookie }):]
	if len(rest) == 0 && !p.end {
		return cachedList{}, 0, false
	}
	list = cachedList{Entries: make([]dfs.Entry, min(limit, len(rest))), End: p.end && len(rest) <= limit, Parent: p.parent}
	for i := range list.Entries {
		e := &list.Entries[i]
		if *e = entryFromProto(rest[i]); !plus {
			continue
		}
		n := l.useLocked(e.Ino)
		if n == nil || !n.cached || !n.usable() {
			return cachedList{}, 0, false
		}
		e.Attr = n.attr
	}
	return list, p.at, true
}
