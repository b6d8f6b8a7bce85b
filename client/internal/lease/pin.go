package lease

import (
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// MoreParts is a write whose next part may come.
type MoreParts struct {
	By    any // the open file
	More  func() bool
	Until time.Time
}

// partMax is how long other sessions wait for the next part of a write.
const partMax = 2 * time.Second

// AwaitParts begins the wait for the next part of a write by an open file.
func AwaitParts(by any, more func() bool) *MoreParts {
	return &MoreParts{By: by, More: more, Until: time.Now().Add(partMax)}
}

// Awaited reports whether the client still keeps the lease for the next part. p may be nil.
func (p *MoreParts) Awaited() bool { return p != nil && time.Now().Before(p.Until) }

// KeepForPart reports whether the lease is kept for the next part of a write, which has come and waits for a leader.
// That starts the wait anew: its bound is for a kernel that sends no part.
//
// +checklocks:l.mu
func (l *Table) KeepForPart(n *Entry) bool {
	if p := n.Parts; p != nil {
		n.Parts = AwaitParts(p.By, p.More)
	}
	return n.Parts != nil
}

// DelayPart is KeepForPart for a write that waits for a rate limit, and repeats this call meanwhile. It reports whether a recall
// waits for the end of a write. next is closed when another recall begins.
func (l *Table) DelayPart(ino dfs.Ino) (recalled bool, next <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[ino]
	if n != nil && n.Parts.Awaited() {
		l.KeepForPart(n)
	}
	return n != nil && n.Recalled() && (n.Parts != nil || n.Pins > 0), l.recallNews.Next()
}

// EndParts ends the wait for the next part of a write by an open file; nil: by any. A program's other changes of an inode end
// it too, because the kernel allows them only after its writes have ended.
func (l *Table) EndParts(by any, inos ...dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ino := range inos {
		if n := l.inodes[ino]; n != nil && n.Parts != nil && (by == nil || n.Parts.By == by) {
			n.Parts = nil
		}
	}
}

// PinHeld pins a lease, also a recalled one. It reports false if the lease has ended, or the leader is changing the inode.
func (l *Table) PinHeld(n *Entry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.inodes[n.Ino] != n || n.Busy > 0 {
		return false
	}
	n.Pins++
	return true
}

// Unpin ends pin. With more, the client keeps the lease until the next pin, or until no more
// parts come.
func (l *Table) Unpin(n *Entry, more *MoreParts) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n.Pins--
	l.seen.Used(n.Ino)
	if more != nil {
		n.Parts = more
	}
	l.News.Wake()
}

// PinAcquired takes over the reply to a request for an exclusive lease, and pins that. It returns nil if the lease is of no use.
//
// +checklocks:l.mu
func (l *Table) PinAcquired(at RequestTime, granted []*metapb.Lease, attr *dfs.Attr) (pinned *Entry) {
	for _, g := range granted {
		if n := l.CacheLeaseLocked(l.clock.grantTime(dfs.Ino(g.Ino), g.Serial, at), g); n != nil && n.Busy == 0 {
			if n.cacheAttr(attr); l.Valid() && n.Writes() && !n.Recalled() {
				n.Pins++
				pinned = n
			}
		}
	}
	return pinned
}

// CacheTurn takes over the reply to a request for a turn to read. It reports whether other clients want that lease.
//
// +checklocks:l.mu
func (l *Table) CacheTurn(at RequestTime, granted []*metapb.Lease, attr *dfs.Attr) (contested bool) {
	for _, g := range granted {
		at := l.clock.grantTime(dfs.Ino(g.Ino), g.Serial, at)
		if g.Ino == 0 {
			l.revokedLocked(at)
		} else if n := l.CacheLeaseLocked(at, g); n != nil && n.covers(at) {
			n.cacheAttr(attr)
			contested = g.Contested && !n.Writes()
		}
	}
	return contested
}

// BeginAcquiring counts a request for an exclusive lease in Table.Acquiring. EndAcquiring must follow.
func (l *Table) BeginAcquiring(ino dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Acquiring[ino]++
}

// EndAcquiring ends a request for a turn, which Table.Acquiring has counted.
func (l *Table) EndAcquiring(ino dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.Acquiring[ino]--; l.Acquiring[ino] == 0 {
		delete(l.Acquiring, ino)
	}
	l.seen.Used(ino)
	l.News.Wake()
}

// WritesAlone reports whether the next write can have the exclusive lease on the whole file.
func (l *Table) WritesAlone(ino dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[ino]
	return n != nil && n.Mode() == Exclusive && (!n.Recalled() || n.Parts != nil)
}
