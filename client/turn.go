package client

import (
	"time"

	"dfs"
	"dfs/internal/wait"
)

// Times of a turn.
const (
	turnMax  = 20 * time.Millisecond // from the grant
	turnIdle = time.Millisecond      // without a change
)

// turn is the first moments of an exclusive lease that other clients want too. To pass a lease on costs as much as
// hundreds of changes in memory. So a recall waits while a program makes one change after the other.
// leases.mu guards it.
type turn struct {
	until   time.Time
	used    time.Time // the last change
	waiting int       // lookups in the folder that are with the leader: a creation follows each
}

func newTurn() *turn {
	now := time.Now()
	return &turn{until: now.Add(turnMax), used: now}
}

// use notes a change in memory. The turn may be nil.
func (t *turn) use() {
	if t != nil {
		t.used = time.Now()
	}
}

// turnLeft returns how long a recall waits before it looks again; not positive: the turn is over.
func (n *cachedInode) turnLeft() time.Duration {
	t := n.turn
	if t == nil || !n.exclusive || n.recalled {
		return 0
	}
	if n.pins > 0 || t.waiting > 0 {
		return min(time.Until(t.until), turnIdle)
	}
	return min(time.Until(t.until), turnIdle-time.Since(t.used))
}

// finishTurn waits for the end of the turn on an inode. To the leader that is a recall that takes longer to arrive.
func (l *leases) finishTurn(ino dfs.Ino) {
	for left := time.Duration(0); ; left = 0 {
		l.mu.Lock()
		if n := l.inodes[ino]; n != nil {
			left = n.turnLeft()
		}
		l.mu.Unlock()
		if left <= 0 || !wait.For(l.fs.ctx, left) {
			return
		}
	}
}

// holdTurn counts the time until done as a use of the turn on a folder.
func (l *leases) holdTurn(folder dfs.Ino) (done func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[folder]
	if n == nil || n.turnLeft() <= 0 {
		return func() {}
	}
	t := n.turn
	t.waiting++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		t.waiting--
		t.use()
	}
}
