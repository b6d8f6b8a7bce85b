package lease

import (
	"dfs"
	"dfs/client/internal/data"
	"dfs/proto/metapb"
)

// Entry is an inode that this client has a lease on, with what is cached of it.
//
// A client may have millions, so the fields leave no gaps, and what few inodes need is behind a pointer.
type Entry struct {
	// The lease.
	Ino          dfs.Ino
	Ranges       *metapb.Stripes // the bytes of a range lease; they never change
	Serial       uint64
	since        RequestTime // when the lease came
	by           RequestTime // of the reply that brought it last
	QuietSince   int64       // when another client, or the leader for this one, may have changed the inode last
	older, newer *Entry      // in its queue of Table.order
	recalls      int32       // that are being answered
	used         uint32      // leases.beats at the last use; of a stale folder, the requests for its changes
	mode, last   Mode        // now, and as long as it was a lease
	settled      bool        // see order
	unlocked     bool        // when the lease became exclusive, no other client had locks or waited for one
	Private      bool        // it has been exclusive since this client made the inode, so no other client has that open
	Polled       bool        // see metapb.Lease

	// What must end before the lease does.
	LocksUnsent   bool       // the leader does not have all locks that programs of this client have
	Pins          int32      // writes in progress
	Queued        int32      // queued changes of it
	QueuedCommits int32      // those that are commits: the client does not know the result before the reply
	Busy          int32      // changes of it that the leader is making, as in leases.busy
	Parts         *MoreParts // a write whose next part is to come; no other session may see the file before

	// What it covers.
	Attr    dfs.Attr           // with all queued changes, without uncommitted bytes
	Names   map[string]dfs.Ino // cached names in a folder; 0: the name is absent
	Extents data.Kept
	extra   *extra // may be nil
	entries int32  // names that are not absent
	Cached  bool   // attr is set
	Leaf    bool   // it is no folder; this holds also while attr is not cached
	Unread  bool   // the extents were prefetched, and no program has used them yet

	// What the kernel has got under it.
	Opened     bool     // it was opened under this lease, so the kernel's pages are valid
	Own        bool     // the file was made or emptied under this lease, and no write since was lost
	Sized      bool     // it has the size for sure
	Bypassed   bool     // a write under this lease was lost, or did not go through the pages
	ShownMtime dfs.Time // the mtime that the kernel was sent last
}

// extra is the part of an Entry that most inodes do not need.
type extra struct {
	page   *listingPage              // the order of some names; may be nil
	files  map[dfs.Ino]*SnapshotFile // under the lease on a snapshot: see snapshot.go
	target string                    // of a symlink; empty: not cached
	asks   uint64                    // reads that have asked, since mtime is asksOf, whether their pages are valid
	asksOf dfs.Time
}

// extras returns that part for reading.
func (n *Entry) extras() extra {
	if n.extra == nil {
		return extra{}
	}
	return *n.extra
}

// changeExtras returns that part for a change.
func (n *Entry) changeExtras() *extra {
	if n.extra == nil {
		n.extra = &extra{}
	}
	return n.extra
}

func (n *Entry) setTarget(target string) {
	if target != "" {
		n.changeExtras().target = target
	}
}

// CountAsks returns how many reads have asked whether their pages are valid, since the file has this mtime. read adds one.
func (n *Entry) CountAsks(mtime dfs.Time, read bool) uint64 {
	if n.extra == nil && !read {
		return 0
	}
	x := n.changeExtras()
	if x.asksOf != mtime {
		x.asks, x.asksOf = 0, mtime
	}
	if read {
		x.asks++
	}
	return x.asks
}
