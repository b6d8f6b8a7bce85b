package client

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/fetch"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// This file requests what programs are about to need. A program that goes through the files of a
// folder, or through files that were made one after the other, would pay a round trip for each.
// Prefetched values need leases like all others. The leader recalls none for them (speculative
// grants). docs/internals/leases.md has the protocol.

// Bounds of prefetching.
const (
	listFirst    = 2           // lookups in a folder that show that a program goes through it
	listPays     = 128         // so many entries cost about as much as one lookup
	listMost     = 16 << 10    // entries of the largest folder that is listed
	listInline   = 64          // entries that are listed in place of a lookup; larger folders are listed in the background, unless their names are being changed
	listSteps    = 2           // lookups in the order of a larger folder's listing that show that a program follows it
	listStep     = 32          // entries from one of those to the next, about, at most
	listTired    = 6           // times that the price doubles after lists that did not help
	prefetchWait = time.Second // bound of a request in place of another one

	nearSpan    = 512      // inode numbers between two files that are neighbours
	nearFirst   = 64       // inode numbers of the first request; later ones have four times as many
	nearMost    = 512      // at most; the leader answers no more
	nearBytes   = 1 << 20  // size of the largest small file
	nearExtents = 8        // and the most extents of one
	nearReads   = 8        // lookups after the read of a small file that bring extents along
	nearEarns   = 3        // files that may be prefetched into a full cache for each one that was used
	packedBytes = 64 << 10 // a record may hold many files up to this size
)

// listing decides whether a folder is worth listing.
type listing struct {
	asked   int  // lookups that the leader had to answer since the last list
	times   int  // lists so far
	running bool // a list is under way

	cookie uint64 // of the last name that the leader has looked up or listed
	steps  int    // lookups in a row that have followed the order of the listing
}

// leasedFolder is what the client knows of a folder. The zero value says that it has no lease.
type leasedFolder struct {
	leased  bool
	entries uint64
	crowded bool // new leases soon make the client evict old ones
}

// lookedUp counts a lookup that the leader has answered. cookie is that of the name; 0: it has none.
func (a *advisor) lookedUp(parent dfs.Ino, f leasedFolder, cookie uint64) {
	again := slices.Contains(a.missedIn[:], parent)
	if !again {
		copy(a.missedIn[1:], a.missedIn[:])
		a.missedIn[0] = parent
	}
	if !f.leased || !useLists.on() {
		return
	}
	s := &a.hintsOf(parent).listing
	if !again && f.crowded {
		s.asked = 0 // a program that jumps between folders would not use the list before it is evicted
	}
	s.asked++
	// Cookies are hashes of 63 bits, so they are spread evenly.
	if s.steps++; f.entries <= listMost || cookie <= s.cookie || cookie-s.cookie > math.MaxInt64/f.entries*listStep {
		s.steps = 0
	}
	s.cookie = cookie
}

// beginList reports whether listing a whole folder pays, when the client is about to look a name up. endList must follow.
func (a *advisor) beginList(parent dfs.Ino, f leasedFolder) bool {
	h := a.of[parent]
	if h == nil || h.listing.running || f.entries > listMost {
		return false
	}
	s := &h.listing
	if f.crowded && (s.asked < listFirst || !slices.Contains(a.missedIn[:], parent)) {
		return false // see lookedUp
	}
	if s.asked+1 < max(listFirst, int(f.entries)/listPays)<<min(s.times, listTired) {
		return false
	}
	*s = listing{times: s.times + 1, running: true}
	return true
}

// beginPage reports whether a program looks names up in the order of a large folder's listing. endList must follow.
func (a *advisor) beginPage(parent dfs.Ino) (cookie uint64, follows bool) {
	h := a.of[parent]
	if h == nil || h.listing.steps < listSteps || h.listing.running {
		return 0, false
	}
	h.listing.running = true
	return h.listing.cookie, true
}

// endList notes how far the folder was listed.
func (a *advisor) endList(parent dfs.Ino, cookie uint64, more bool) {
	if h := a.of[parent]; h != nil {
		if h.listing.running, h.listing.cookie = false, cookie; !more {
			h.listing.steps = 0
		}
	}
}

// keepListing keeps the counts of a folder whose names outlive its lease. whole says that the lists have helped.
func (a *advisor) keepListing(folder dfs.Ino, whole bool) {
	const most = 256
	s := a.hintsOf(folder).listing
	if whole {
		s.times = 0
	}
	if a.kept == nil || len(a.kept) >= most {
		a.kept = map[dfs.Ino]listing{}
	}
	a.kept[folder] = s
}

// Resumed goes on with those counts under the next lease.
func (a *advisor) Resumed(folder dfs.Ino) {
	s := &a.hintsOf(folder).listing
	s.asked, s.times = s.asked+a.kept[folder].asked, a.kept[folder].times
	delete(a.kept, folder)
}

// countLookup tells the advisor of a lookup that the leader has answered.
func (fs *FS) countLookup(parent dfs.Ino, cookie uint64) {
	l := fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	var f leasedFolder
	if n := l.entry(parent); n != nil {
		f = leasedFolder{leased: true, entries: n.attr.Size, crowded: l.crowded()}
	}
	fs.advice.lookedUp(parent, f, cookie)
}

// beginList reports whether listing a folder pays, when the client is about to look a name up
// there. inline says that the list replaces the lookup. endList must follow.
func (fs *FS) beginList(parent dfs.Ino) (inline, inTurn, pays bool) {
	l := fs.leases
	if !l.valid() {
		return false, false, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(parent)
	if n == nil || n.recalled() {
		return false, false, false
	}
	f := leasedFolder{leased: true, crowded: l.crowded()}
	if n.cached {
		f.entries = n.attr.Size
	}
	if !fs.advice.beginList(parent, f) {
		return false, false, false
	}
	// A program that removes the files it goes through would change the folder during a list in the
	// background, and nothing of that could be cached.
	inTurn = fs.turnLeft(parent, true) > 0
	return f.entries <= listInline || n.queued > 0 || inTurn, inTurn, true
}

func (fs *FS) endList(parent dfs.Ino, cookie uint64, more bool) {
	fs.leases.mu.Lock()
	defer fs.leases.mu.Unlock()
	fs.advice.endList(parent, cookie, more)
}

// prefetchNames lists a folder if a program goes through its names. It reports whether the name may
// be cached now.
func (fs *FS) prefetchNames(ctx context.Context, cred dfs.Cred, parent dfs.Ino) bool {
	inline, inTurn, pays := fs.beginList(parent)
	if !pays {
		return fs.prefetchNext(ctx, cred, parent)
	}
	list := func(ctx context.Context) {
		defer fs.endList(parent, 0, false)
		for cookie, more := uint64(0), true; more && ctx.Err() == nil; {
			// In a turn another client waits for the folder, and the leader would grant no speculative lease.
			cookie, more = fs.prefetchPage(ctx, &metapb.ReadDirRequest{Ino: uint64(parent), Cookie: cookie, Plus: !inTurn, Hint: !inTurn}, cred)
		}
	}
	if inline {
		ctx, cancel := context.WithTimeout(ctx, prefetchWait)
		defer cancel()
		defer fs.holdTurn(parent)()
		list(ctx) // a lookup follows if the list does not have the name
		return true
	}
	if !fs.fetcher.Aside(list) {
		fs.endList(parent, 0, false)
	}
	return false
}

// prefetchPage caches as many entries of a folder as one reply has, as far as leases cover them. more says that there are
// others behind next.
func (fs *FS) prefetchPage(ctx context.Context, req *metapb.ReadDirRequest, cred dfs.Cred) (next uint64, more bool) {
	req.Limit, req.Cred = listMax, rpc.CredToProto(cred)
	_, reply, err := fs.askPage(ctx, req)
	if err != nil || len(reply.Entries) == 0 {
		return 0, false
	}
	next = reply.Entries[len(reply.Entries)-1].Cookie
	return next, next > req.Cookie && !reply.End && (!req.Hint || reply.Attr != nil && reply.Attr.Size <= listMost)
}

// prefetchNext requests the next entries of a large folder, if a program looks names up in the order of its listing.
// It reports whether the name may be cached now.
func (fs *FS) prefetchNext(ctx context.Context, cred dfs.Cred, parent dfs.Ino) bool {
	l := fs.leases
	l.mu.Lock()
	cookie, follows := uint64(0), false
	if n := l.entry(parent); n != nil && !n.recalled() {
		cookie, follows = fs.advice.beginPage(parent)
	}
	l.mu.Unlock()
	if !follows {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, prefetchWait)
	defer cancel()
	cookie, more := fs.prefetchPage(ctx, &metapb.ReadDirRequest{Ino: uint64(parent), Cookie: cookie, Plus: true}, cred)
	fs.endList(parent, cookie, more)
	return true
}

// near prefetches small files that were made one after the other.
type near struct {
	streams fetch.Streams[struct{}]
	thrift  fetch.Thrift // counts files
	reads   atomic.Int64 // so many more lookups bring extents along

	mu      sync.Mutex
	flights []*nearFlight
}

// nearFlight is a request about the inode numbers [from, to).
type nearFlight struct {
	from, to dfs.Ino
	done     chan struct{}
}

// prefetchNear requests the extents of a small file together with its neighbours', if a program
// goes through them. It reports whether they may be cached now.
func (fs *FS) prefetchNear(ctx context.Context, ino dfs.Ino) bool {
	w := dfs.Ino(fs.near.streams.Advise(struct{}{}, int64(ino), nearSpan, nearFirst, 4, nearMost))
	if w == 0 || !useNear.on() || !fs.leases.valid() {
		return false
	}
	fs.leases.mu.Lock()
	crowded := fs.leases.crowded()
	fs.leases.mu.Unlock()
	// While the cache has room, a program may still come to all of them, in any order.
	if fs.near.thrift.Earn(1, nearMost*2); crowded && !fs.near.thrift.Spend(int64(w)) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, prefetchWait)
	defer cancel()
	from, to := ino, ino+w
	if back := min(w/4, ino-1); !fs.leases.hasExtents(ino - 1) {
		from, to = ino-back, to-back
	}
	f, mine := fs.near.begin(ino, from, to)
	if !mine {
		select {
		case <-f.done:
		case <-ctx.Done():
		}
		return true
	}
	defer fs.near.end(f)
	if packed := fs.askNear(ctx, from, to); !crowded {
		fs.fetcher.PrefetchPacked(packed)
	}
	return true
}

// begin joins a request about ino that is under way. Else the caller makes one about [from, to),
// and end must follow.
func (n *near) begin(ino, from, to dfs.Ino) (f *nearFlight, mine bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, f := range n.flights {
		if f.from <= ino && ino < f.to {
			return f, false
		}
	}
	f = &nearFlight{from, to, make(chan struct{})}
	n.flights = append(n.flights, f)
	return f, true
}

func (n *near) end(f *nearFlight) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.flights = slices.DeleteFunc(n.flights, func(o *nearFlight) bool { return o == f })
	close(f.done)
}

// askNear caches attributes and extents of small files. It returns the extents of those that share records.
func (fs *FS) askNear(ctx context.Context, from, to dfs.Ino) (packed []dfs.FileExtent) {
	at, reply, err := query(ctx, fs, anything, metapb.MetaClient.Near, func(session uint64) *metapb.NearRequest {
		return &metapb.NearRequest{Session: session, From: uint64(from), To: uint64(to)}
	})
	if err != nil { // also if the masters are too old for the request
		return nil
	}
	for _, f := range reply.Files {
		attr := rpc.AttrFromProto(f.Attr)
		fs.leases.cacheAttr(at, &attr)
		fs.leases.cacheExtents(at, &attr, f.Extents)
		fs.noteAttr(attr)
		if attr.Size <= packedBytes {
			for _, e := range rpc.ExtentsFromProto(f.Extents) {
				packed = append(packed, dfs.FileExtent{Ino: attr.Ino, Extent: e})
			}
		}
	}
	l := fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range reply.Files {
		if n := l.entry(dfs.Ino(f.Attr.GetIno())); n != nil {
			n.unread = true
		}
	}
	return packed
}

// cacheExtents caches all extents of a small file. attr is the version that they are of.
func (l *leases) cacheExtents(at requestTime, attr *dfs.Attr, list []*metapb.Extent) {
	if attr.Size > nearBytes || len(list) > nearExtents {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[attr.Ino]; n != nil && l.cacheable(attr.Ino, at) && n.cached && n.attr.Change == attr.Change && n.queued == 0 {
		n.extents, n.extentsOf = rpc.ExtentsFromProto(list), attr.Change
	}
}

// dropExtents drops the cached extents, because their chunks are gone.
func (l *leases) dropExtents(ino dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[ino]; n != nil {
		n.extents, n.extentsOf = nil, 0
		n.closed.reset()
	}
}

// hasExtents reports whether the extents of a file are cached.
func (l *leases) hasExtents(ino dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[ino]
	return n != nil && n.extentsOf != 0 && n.extentsOf == n.attr.Change
}
