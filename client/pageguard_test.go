package client

import (
	"slices"
	"testing"
	"time"

	"dfs/internal/virtualtime"
)

func TestPageGuardKnowsLockedPages(t *testing.T) {
	page := pageBytes
	lease := &cachedInode{}
	for _, c := range []struct {
		name        string
		use         pageUse
		covered     pageState // with a lease; pageWaiting: it has none
		empty       []span    // pages that are left out when pages are dropped
		keeps, firm bool      // when pages are dropped
	}{
		{"a read that waits", pageUse{span: span{10, page + 1}}, pageWaiting, []span{{0, 2 * page}}, false, false},
		{"a covered read", pageUse{span: span{10, page + 1}}, pageCovered, nil, false, false},
		{"a read in a later try", pageUse{span: span{10, page + 1}}, pageFirm, nil, true, true},
		{"a read whose reply is on its way", pageUse{span: span{10, page + 1}}, pageReplying, nil, true, false},
		{"a direct read", pageUse{span: span{0, page}, kind: pageDirect}, pageCovered, nil, false, false},
		{"a write of whole pages that waits", pageUse{span: span{page, 3 * page}, kind: pageWrite}, pageWaiting, nil, false, false},
		{"a write of parts of pages that waits", pageUse{span: span{10, 2*page + 10}, kind: pageWrite}, pageWaiting, []span{{0, page}, {2 * page, 3 * page}}, false, false},
		{"a write in one page that waits", pageUse{span: span{page + 10, page + 20}, kind: pageWrite}, pageWaiting, []span{{page, 2 * page}}, false, false},
		{"a covered write", pageUse{span: span{10, 20}, kind: pageWrite}, pageCovered, nil, true, false},
		{"a store that waits", pageUse{span: span{0, page}, kind: pageStore}, pageWaiting, nil, false, false},
		{"a covered store", pageUse{span: span{0, page}, kind: pageStore}, pageCovered, nil, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var g pageGuard
			u := c.use
			g.add(&u)
			if c.covered != pageWaiting {
				u.cover(lease, 1, c.covered)
			}
			if empty, _ := g.empty(); !slices.Equal(empty, c.empty) {
				t.Errorf("locked without bytes: %v, want %v", empty, c.empty)
			}
			if firm := g.uncover(); firm != c.firm || (u.lease != nil) != c.keeps {
				t.Errorf("firm %v, keeps its lease %v; want %v, %v", firm, u.lease != nil, c.firm, c.keeps)
			}
			g.remove(&u)
			if len(g.uses) > 0 {
				t.Error("a request that is over is remembered")
			}
		})
	}
}

func TestWriteLearnsThatItsPagesAreReadAgain(t *testing.T) {
	var g pageGuard
	write := &pageUse{span: span{10, 20}, kind: pageWrite}
	read := &pageUse{span: span{100, 200}}
	far := &pageUse{span: span{pageBytes, 2 * pageBytes}}
	g.add(write)
	g.add(far)
	far.cover(&cachedInode{}, 1, pageCovered)
	if g.remove(far); g.reading(write) {
		t.Error("a read of another page concerns the write")
	}
	g.add(read)
	if g.reading(write) {
		t.Error("a read that waits concerns the write")
	}
	if read.cover(&cachedInode{}, 1, pageCovered); !g.reading(write) {
		t.Error("a read under way does not concern the write")
	}
	if g.remove(read); !g.reading(write) {
		t.Error("a read that is over does not concern the write")
	}
}

// A page that the kernel has read since a program wrote to it is not locked by the write: the client waits until it is
// dropped, because the program must not load the old bytes after write(2) has returned.
func TestPageThatWasReadAgainIsNotLockedByTheWrite(t *testing.T) {
	var g pageGuard
	write, read := &pageUse{span: span{10, 20}, kind: pageWrite}, &pageUse{span: span{0, pageBytes}}
	g.add(write)
	if all, writes := g.empty(); len(all) != 1 || len(writes) != 1 {
		t.Fatalf("a write of a part of a page may have locked %v and %v", all, writes)
	}
	g.add(read)
	read.cover(&cachedInode{}, 1, pageCovered)
	g.remove(read)
	if all, writes := g.empty(); len(all)+len(writes) != 0 || !g.reading(write) {
		t.Errorf("after a read of the page: %v and %v are left out when pages are dropped, the page is old: %v", all, writes, write.old)
	}
}

// The thread of a program changes the page before it sends the write.
func TestPageMayBeReadAgainBeforeTheWriteComes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		read := func(g *pageGuard, s span) {
			u := &pageUse{span: s}
			g.add(u)
			u.cover(&cachedInode{}, 1, pageCovered)
			g.remove(u)
		}
		for _, c := range []struct {
			name string
			do   func(g *pageGuard)
			old  bool
		}{
			{"nothing was dropped", func(g *pageGuard) { read(g, span{0, pageBytes}) }, false},
			{"it was dropped, and not read again", func(g *pageGuard) { read(g, span{0, pageBytes}); g.drop(everything) }, false},
			{"it was dropped and read again", func(g *pageGuard) { g.drop(everything); read(g, span{0, pageBytes}) }, true},
			{"another page was read again", func(g *pageGuard) { g.drop(everything); read(g, span{pageBytes, 2 * pageBytes}) }, false},
			{"it was dropped once more", func(g *pageGuard) { g.drop(everything); read(g, span{0, pageBytes}); g.drop(span{10, 20}) }, false},
			{"that was long ago", func(g *pageGuard) { g.drop(everything); read(g, span{0, pageBytes}); time.Sleep(2 * writeLate) }, false},
			{"many pages were read again", func(g *pageGuard) {
				g.drop(everything)
				for i := range int64(10 * rereadsMax) {
					read(g, span{i * pageBytes, (i + 1) * pageBytes})
				}
			}, true},
		} {
			var g pageGuard
			c.do(&g)
			write := &pageUse{span: span{10, 20}, kind: pageWrite}
			g.add(write)
			if got := g.reading(write); got != c.old {
				t.Errorf("%s: the page has old bytes: %v, want %v", c.name, got, c.old)
			}
			if len(g.reread) > rereadsMax {
				t.Errorf("%s: %d spans are remembered", c.name, len(g.reread))
			}
		}
	})
}

// The kernel locks the whole page of a write that waits for a lease. A drop of any part of it would wait for that write.
func TestLargePagesAreLeftOutWhole(t *testing.T) {
	defer func(was int64) { pageBytes = was }(pageBytes)
	pageBytes = 64 << 10
	write := &pageUse{span: span{pageBytes + 4096, pageBytes + 8192}, kind: pageWrite}
	if got := write.empty(); len(got) != 1 || got[0] != (span{pageBytes, 2 * pageBytes}) {
		t.Errorf("a write of 4 KiB has locked %v", got)
	}
	var loose loosePages
	reply := make([]byte, pageBytes)
	reply[pageBytes-1] = 7
	loose.read(span{0, pageBytes}, reply, true)
	if base := loose.swap([]byte{8}, pageBytes-1); len(base) != 1 || base[0] != 7 {
		t.Errorf("the last byte of a loose page was %v", base)
	}
}
