package client

import (
	"dfs"
	"dfs/proto/metapb"
)

// leaseMode says what a client may do with an inode.
type leaseMode uint8

// The modes of a lease.
const (
	modeNone      leaseMode = iota // nothing: the lease has ended
	modeStale                      // nothing, but the entry is kept until the leader says what has changed
	modeShared                     // answer from memory
	modeRange                      // buffer writes to some bytes, and answer nothing
	modeExclusive                  // answer from memory, and change in memory
)

// leaseStep is what can happen to a lease.
type leaseStep uint8

const (
	grantShared leaseStep = iota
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
var transitions = [...]map[leaseStep]leaseMode{
	modeNone:      {grantShared: modeShared, grantRange: modeRange, grantExclusive: modeExclusive, stepKeep: modeStale},
	modeStale:     {},
	modeShared:    {grantShared: modeShared, grantExclusive: modeExclusive, stepDown: modeShared, stepEnd: modeNone},
	modeRange:     {grantRange: modeRange, stepEnd: modeNone},
	modeExclusive: {grantShared: modeExclusive, grantExclusive: modeExclusive, stepDown: modeShared, stepEnd: modeNone},
}

// stepOf returns the step of a grant.
func stepOf(g *metapb.Lease) leaseStep {
	switch {
	case g.Stripes != nil:
		return grantRange
	case g.Exclusive:
		return grantExclusive
	}
	return grantShared
}

// step is the only way to another mode. It reports whether the mode allows the step.
func (n *cachedInode) step(s leaseStep) bool {
	next, allowed := transitions[n.mode][s]
	if allowed {
		if n.mode = next; next >= modeShared {
			n.last = next
		}
	}
	return allowed
}

// Mode returns what the lease allows now.
func (n *cachedInode) Mode() leaseMode { return n.mode }

// writes reports whether the lease allows buffered writes. After its end, it reports whether it did.
func (n *cachedInode) writes() bool { return n.last >= modeRange }

// recalled reports whether the client is returning the lease. It makes no more changes in memory then.
func (n *cachedInode) recalled() bool { return n.recalls > 0 }

// stale returns a copy of what stays right while the inode's version does.
func (n *cachedInode) stale(names map[string]dfs.Ino) *cachedInode {
	x := &cachedInode{ino: n.ino, last: n.last, attr: n.attr, names: names, entries: n.entries, target: n.target, extents: n.extents, extentsOf: n.extentsOf}
	x.step(stepKeep)
	return x
}
