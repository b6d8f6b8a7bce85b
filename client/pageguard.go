package client

import (
	"os"
	"slices"
	"time"

	"dfs"
)

// pageBytes is the unit in which the kernel locks, reads and drops the bytes of a file: 16 or 64 KiB on some arm64 machines.
var pageBytes = int64(os.Getpagesize())

const (
	writeLate  = time.Second // between when a program's write changes a page and when its request comes; the thread may not run meanwhile
	rereadsMax = 64          // spans, before they are one
)

// pageGuard knows the requests of the kernel about pages of one file, and by them which pages the
// kernel has locked. The kernel locks a page from when it requests the bytes until it has the reply.
// To drop pages it waits for those locks.
//
// leases.mu guards it.
type pageGuard struct {
	ino     dfs.Ino // never changes
	uses    []*pageUse
	started uint64 // counts requests that may wait for a lease
	writes  int    // that reads wait for, see beginWrite

	dropped time.Time // when the kernel was last made to drop pages
	reread  []span    // pages that it may have read again since
	loose   loosePages
}

// pageKind is what a request does with pages.
type pageKind uint8

const (
	pageRead   pageKind = iota // locks the pages that it reads
	pageDirect                 // reads too, and may have no page locked
	pageWrite                  // is write(2): it locks at most a page that it does not cover wholly
	pageStore                  // writes back what was stored in a mapping, and locks none
)

// pageState is how a request stands to the lease on the file.
type pageState uint8

const (
	pageWaiting  pageState = iota // it waits for a lease: the pages that it has locked are empty, and are left out when pages are dropped
	pageCovered                   // a lease covers it: when pages are dropped, a read loses the lease and begins again
	pageFirm                      // the same in a later try: to drop pages, the client waits for the reply
	pageReplying                  // the reply is on its way: the read keeps the lease, and the kernel waits for the reply
)

// pageUse is a request of the kernel about pages of a file.
type pageUse struct {
	span  span
	kind  pageKind
	state pageState
	lease *cachedInode // that covers the request; nil while it waits
	round uint64       // leases.round when the lease was there
	got   []byte       // of a read of whole pages: the reply
	old   bool         // of a write: the kernel has read bytes again that it writes over
	free  []span       // of a write: pages that the kernel has read meanwhile, so that the write has none of them locked
}

func (u *pageUse) reads() bool { return u.kind == pageRead || u.kind == pageDirect }

// cover gives the request a lease.
func (u *pageUse) cover(lease *cachedInode, round uint64, state pageState) {
	u.lease, u.round, u.state = lease, round, state
}

// uncover takes the lease away.
func (u *pageUse) uncover() { u.lease, u.state = nil, pageWaiting }

// overlaps reports whether two requests are about one page.
func (u *pageUse) overlaps(o *pageUse) bool { return u.pages().overlaps(o.pages()) }

// pages is the span of whole pages that the request is about.
func (u *pageUse) pages() span { return u.span.pages() }

// empty lists the pages that the kernel may have locked for the request, without bytes in them.
func (u *pageUse) empty() (spans []span) {
	if u.state != pageWaiting {
		return nil
	}
	all := u.pages()
	all.to = min(all.to, forever&^(pageBytes-1))
	switch u.kind {
	case pageRead:
		return []span{all}
	case pageWrite:
		if all.from != u.span.from || u.span.to < all.from+pageBytes {
			spans = append(spans, span{all.from, all.from + pageBytes})
		}
		if all.to != u.span.to && all.to-pageBytes > all.from {
			spans = append(spans, span{all.to - pageBytes, all.to})
		}
		spans = slices.DeleteFunc(spans, func(s span) bool {
			return slices.ContainsFunc(u.free, func(f span) bool { return f.contains(s) })
		})
	}
	return spans
}

// overtake notes that the kernel has read pages of a write since the program changed them. A page
// that a write has locked cannot be read, so the client may wait until the kernel has dropped it.
func (u *pageUse) overtake(read span) {
	u.old = true
	u.free = append(u.free, read)
}

// drop notes that the kernel is about to drop pages. Only when a lease goes are those pages dropped that
// another thread may be writing to.
func (g *pageGuard) drop(within span) {
	if within == everything {
		g.dropped = time.Now()
	}
	g.reread = slices.DeleteFunc(g.reread, within.pages().contains)
}

// read notes that the kernel gets bytes for pages.
func (g *pageGuard) read(pages span) {
	if g.dropped.IsZero() { // the usual case
		return
	}
	if time.Since(g.dropped) > writeLate {
		g.dropped, g.reread = time.Time{}, nil
		return
	}
	g.reread = append(g.reread, pages)
	if len(g.reread) > rereadsMax {
		for _, s := range g.reread {
			pages = span{min(pages.from, s.from), max(pages.to, s.to)}
		}
		g.reread = append(g.reread[:0], pages)
	}
}

// late finds out whether the pages of a write that has just come lack its bytes: the program's thread changes a page
// before it sends the request, and in between the kernel may have dropped the page and read it again.
func (g *pageGuard) late(write *pageUse) {
	if len(g.reread) == 0 || time.Since(g.dropped) > writeLate {
		return
	}
	// The kernel may have dropped the page once more, so the write may have locked it.
	write.old = slices.ContainsFunc(g.reread, write.pages().overlaps)
}

// add notes a request that may wait for a lease.
func (g *pageGuard) add(u *pageUse) {
	if u.kind == pageWrite {
		g.late(u)
	}
	g.uses = append(g.uses, u)
	if u.kind != pageStore {
		g.started++
	}
}

// remove forgets a request that is about to be replied to. Writes that wait for a lease learn
// that the kernel gets old bytes in the pages that they write to.
func (g *pageGuard) remove(u *pageUse) {
	g.uses = slices.DeleteFunc(g.uses, func(o *pageUse) bool { return o == u })
	if !u.reads() {
		return
	}
	if u.kind == pageRead {
		g.read(u.pages())
	}
	for _, o := range g.uses {
		switch {
		case o.kind != pageWrite || o.state != pageWaiting || !u.overlaps(o):
		case u.kind == pageRead:
			o.overtake(u.pages())
		default:
			o.old = true
		}
	}
}

// empty lists the pages that the kernel may have locked without bytes in them. writes are those of
// them that a write may have locked: or they have old bytes.
func (g *pageGuard) empty() (all, writes []span) {
	for _, u := range g.uses {
		spans := u.empty()
		all = append(all, spans...)
		if u.kind == pageWrite {
			writes = append(writes, spans...)
		}
	}
	return all, writes
}

// uncover takes the lease away from reads that are not replied to yet, because how long that takes
// is not known. It reports whether some keep it: the client has to wait for the replies to those.
func (g *pageGuard) uncover() (firm bool) {
	for _, u := range g.uses {
		switch {
		case !u.reads():
		case u.state == pageFirm:
			firm = true
		case u.state == pageCovered:
			u.uncover()
		}
	}
	return firm
}

// storing reports whether bytes from a mapping are being taken over under a lease.
func (g *pageGuard) storing(lease *cachedInode) bool {
	return slices.ContainsFunc(g.uses, func(u *pageUse) bool { return u.lease == lease && u.kind == pageStore })
}

// reading reports whether a read that may get old bytes for the pages of a write is under way, or was.
func (g *pageGuard) reading(write *pageUse) bool {
	for _, u := range g.uses {
		if u.kind == pageRead && u.state != pageWaiting && u.overlaps(write) {
			write.overtake(u.pages())
		}
	}
	return write.old
}
