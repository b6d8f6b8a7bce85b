package copies

import "time"

// The leader moves bytes that no program has changed: it packs, converts and defragments. A copy from before names their old
// chunks. So dead chunks stay after a move until there is a newer copy, and the leader makes that one early.

// earlyShare is the part of the time that early copies take at most.
const earlyShare = 10

// moves has the moves of this term. copies.mu guards it.
type moves struct {
	open   int       // under way
	ended  time.Time // the last one
	wanted time.Time // a dead chunk waits for a copy that begins after this
	next   time.Time // no early copy begins before
}

// Moving notes that the leader moves bytes, until done.
func (c *Copier) Moving() (done func()) {
	k := &c.copies
	k.mu.Lock()
	defer k.mu.Unlock()
	k.moves.open++
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.moves.open--
		k.moves.ended = time.Now()
	}
}

// Needs reports whether the newest copy may name moved bytes in a chunk that has been dead since a time. Then a new copy
// becomes due. While copies fail, no chunk waits: else the disks would fill.
func (c *Copier) Needs(dead time.Time) bool {
	k := &c.copies
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.last.IsZero() || k.why != nil || k.last.After(dead) || k.moves.open == 0 && k.last.After(k.moves.ended) {
		return false
	}
	k.moves.wanted = dead
	return true
}

// early reports whether a copy is due before its time.
func (c *copies) early() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.why == nil && !c.last.IsZero() && !c.last.After(c.moves.wanted) && time.Now().After(c.moves.next)
}

// pause delays the next early copy.
func (c *copies) pause(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.moves.next = time.Now().Add(d)
}
