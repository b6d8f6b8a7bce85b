package lease

import (
	"time"

	"dfs"
)

// awaitPart waits a moment, without l.mu, and reports whether more parts of a write are to come.
//
// +checklocks:l.mu
func (l *Table) awaitPart(p *MoreParts) bool {
	l.mu.Unlock()
	defer l.mu.Lock()
	if !p.Awaited() || !p.More() {
		return false
	}
	l.life.Sleep(partPoll)
	return true
}

const partPoll = 200 * time.Microsecond

// BeginRecall ends changes in memory, and makes the replies on their way stale. It returns nil if the client does not have the
// lease. Else the caller flushes, calls downgrade or RemoveLocked, and then EndRecall.
//
// +checklocks:l.mu
func (l *Table) BeginRecall(ino dfs.Ino, serial uint64) *Entry {
	l.clock.recalled(ino, serial)
	n := l.inodes[ino]
	if n != nil {
		n.recalls++
		l.recallNews.Wake()
	}
	return n
}

// IsRecalled reports whether a recall waits for a lease.
func (l *Table) IsRecalled(n *Entry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return n.recalls > 0
}

// Quiesce waits while inUse, which runs under the lock, and between the parts of a write.
func (l *Table) Quiesce(n *Entry, inUse func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var seen *MoreParts // of a call that was still going on
	for l.inodes[n.Ino] == n && (inUse() || n.Parts != nil) && l.life.Ctx.Err() == nil {
		switch p := n.Parts; {
		case inUse():
			_ = l.WaitLocked(l.life.Ctx)
		case l.awaitPart(p):
			seen = p
		case n.Parts == p:
			if n.Parts = nil; seen == p && !p.Awaited() {
				l.lateParts++
			}
		}
	}
}

// Downgrade makes a lease shared. serial is that of the recall, or of the lease.
//
// +checklocks:l.mu
func (l *Table) Downgrade(n *Entry, serial uint64) {
	n.step(stepDown)
	n.QuietSince = l.life.Clock()
	l.clock.recalled(n.Ino, serial)
}

// EndRecall ends what BeginRecall has begun.
//
// +checklocks:l.mu
func (l *Table) EndRecall(n *Entry) {
	n.recalls--
	l.News.Wake()
}

// IsReturning reports whether the client has a lease on an inode, and is answering a recall of it.
func (l *Table) IsReturning(ino dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[ino]
	return n != nil && n.Recalled()
}
