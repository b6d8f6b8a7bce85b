package lease

import (
	"dfs"
	"dfs/proto/metapb"
)

// Mode says what a client may do with an inode.
type Mode uint8

// The modes of a lease.
const (
	None      Mode = iota // nothing: the lease has ended
	Stale                 // nothing, but the entry is kept until the leader says what has changed
	Shared                // answer from memory
	Range                 // buffer writes to some bytes, and answer nothing
	Exclusive             // answer from memory, and change in memory
)

// step is what can happen to a lease.
type step uint8

const (
	grantShared step = iota
	grantRange
	grantExclusive
	stepDown // the client has flushed its changes for a reader
	stepEnd  // by a recall, an eviction, or with the leader or the session
	stepKeep // the client sets the entry aside
)

// transitions has the next mode for each step that a mode allows. Only the client lowers a mode, and only when it has flushed:
// so a shared grant, which may be an old reply, leaves an exclusive lease as it is. The leader ends a lease before it grants
// ranges in its place, or the reverse, so such a grant is old and refused. A stale entry never becomes a lease again; a new
// entry takes over its names.
var transitions = [...]map[step]Mode{
	None:      {grantShared: Shared, grantRange: Range, grantExclusive: Exclusive, stepKeep: Stale},
	Stale:     {},
	Shared:    {grantShared: Shared, grantExclusive: Exclusive, stepDown: Shared, stepEnd: None},
	Range:     {grantRange: Range, stepEnd: None},
	Exclusive: {grantShared: Exclusive, grantExclusive: Exclusive, stepDown: Shared, stepEnd: None},
}

// stepOf returns the step of a grant.
func stepOf(g *metapb.Lease) step {
	switch {
	case g.Stripes != nil:
		return grantRange
	case g.Exclusive:
		return grantExclusive
	}
	return grantShared
}

// step is the only way to another mode. It reports whether the mode allows the step.
func (n *Entry) step(s step) bool {
	next, allowed := transitions[n.mode][s]
	if allowed {
		n.Private = n.Private && next == Exclusive
		if n.mode = next; next >= Shared {
			n.last = next
		}
	}
	return allowed
}

// Mode returns what the lease allows now.
func (n *Entry) Mode() Mode { return n.mode }

// Writes reports whether the lease allows buffered writes. After its end, it reports whether it did.
func (n *Entry) Writes() bool { return n.last >= Range }

// Recalled reports whether the client is returning the lease. It makes no more changes in memory then.
func (n *Entry) Recalled() bool { return n.recalls > 0 }

// stale returns a copy of what stays right while the inode's version does.
func (n *Entry) stale(names map[string]dfs.Ino) *Entry {
	x := &Entry{Ino: n.Ino, last: n.last, Attr: n.Attr, Names: names, entries: n.entries, Extents: n.Extents.Small()}
	x.setTarget(n.extras().target)
	x.step(stepKeep)
	return x
}
