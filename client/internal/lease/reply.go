package lease

import (
	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Subject is what a request is about: an inode, or a name in a folder. The leader must have the
// queued changes of it before the request.
type Subject struct {
	Ino  dfs.Ino
	Name string  // empty: the inode itself
	End  dfs.Ino // not 0: all inodes with numbers in [Ino, End)
	All  bool    // any queued change may matter
}

// Anything is the subject of a request that any queued change may concern.
var Anything = Subject{All: true}

// CacheReply caches the leases and the attributes of a reply, if it is not stale.
func (l *Table) CacheReply(at RequestTime, reply any) {
	if r, has := reply.(interface{ GetLeases() []*metapb.Lease }); has {
		l.CacheLeases(at, r.GetLeases())
	}
	if r, has := reply.(interface{ GetAttr() *metapb.Attr }); has && r.GetAttr() != nil {
		attr := rpc.AttrFromProto(r.GetAttr())
		l.CacheAttr(at, &attr)
	}
}

// HasQueued reports whether the leader lacks changes of a subject.
func (l *Table) HasQueued(about Subject) bool {
	if about.All || about.Name != "" && !Nameable(about.Name) {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for ino := about.Ino; ino < about.End; ino++ {
		if n := l.inodes[ino]; n != nil && n.Queued > 0 {
			return true
		}
	}
	n := l.inodes[about.Ino]
	if n == nil || n.Queued == 0 {
		return false
	}
	if about.Name == "" {
		return true
	}
	// The client remembers the names that it has changed, and their inodes, until the leader has them.
	ino, known := n.Find(about.Name)
	child := l.inodes[ino]
	return !n.Cached || known && (ino == 0 || child != nil && child.Queued > 0)
}
