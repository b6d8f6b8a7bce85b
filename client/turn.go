package client

import (
	"context"
	"slices"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// Bounds of a turn.
const (
	turnMax   = 40 * time.Millisecond  // from the grant, if another client waits for a turn
	turnBrief = 5 * time.Millisecond   // the same if the other client needs the inode for one call only
	turnPolls = 400 * time.Millisecond // the same in a polled folder, if passing the lease on takes long
	turnWaits = 200 * time.Millisecond // so much time for requests does not count for turnMax: the servers may be far away
	turnIdle  = time.Millisecond       // without a use, if programs seem to be done
	turnPause = 5 * time.Millisecond   // else: a busy machine makes programs pause
	turnBusy  = 8                      // writes after which programs do not seem to be done with a file
	turnLate  = 10 * time.Millisecond  // a recall waits so long for the grant that it has overtaken
	turnFiles = 4                      // so few files of a turn go with the folder,
	turnFlush = 400 * time.Millisecond // if they are written back in this time
)

// turn is the first moments of an exclusive lease that other clients want too. To pass a lease on costs as much as
// hundreds of changes in memory. So a recall waits while a program makes one change after the other.
// leases.mu guards it.
type turn struct {
	began   time.Time
	longer  time.Duration // than turnMax
	used    time.Time     // the last change, or the last use of a file that came with the folder
	uses    int
	waiting int           // requests under way for the program that has the turn
	asked   time.Time     // since then
	waited  time.Duration // for earlier requests
	changed bool          // a name has changed
	placed  bool          // the last change has put one of a few files into place
	files   []dfs.Ino     // that were renamed or linked into the folder; one more than turnFiles at most
}

// next returns the turn after t, which may be nil. In a polled folder it lasts twice as long as the program has waited for it.
// So the program keeps two thirds of its time, however far or busy the leader is.
func (t *turn) next(polled bool) *turn {
	now := time.Now()
	next := &turn{began: now, used: now}
	if t != nil && polled && now.Sub(t.used) < wishTime {
		next.longer = min(max(2*now.Sub(t.used), turnMax), turnPolls) - turnMax
	}
	return next
}

// age returns how much of turnMax is used up.
func (t *turn) age() time.Duration {
	waited := t.waited
	if t.waiting > 0 {
		waited += time.Since(t.asked)
	}
	return time.Since(t.began) - min(waited, turnWaits) - t.longer
}

// use keeps the turn going. The turn may be nil.
func (t *turn) use() {
	if t != nil {
		t.used, t.uses = time.Now(), t.uses+1
	}
}

// named notes a change of names in the folder. ino is as in change.named. The turn may be nil.
func (t *turn) named(ino dfs.Ino) {
	if t == nil {
		return
	}
	t.changed, t.placed = true, ino != 0 && len(t.files) < turnFiles
	if ino != 0 && len(t.files) <= turnFiles && !slices.Contains(t.files, ino) {
		t.files = append(t.files, ino)
	}
}

// turnLeft returns how long a recall waits before it looks again; not positive: the turn is over.
func (n *cachedInode) turnLeft(most time.Duration) time.Duration {
	t := n.turn
	if t == nil || !n.exclusive || n.recalled {
		return 0
	}
	left := most - time.Since(t.began)
	if most == turnMax {
		left = most - t.age()
	}
	if n.pins > 0 || n.busy > 0 || t.waiting > 0 {
		return min(left, turnIdle)
	}
	idle := turnPause
	if n.leaf && t.uses < turnBusy || t.placed {
		idle = turnIdle
	}
	return min(left, turnIdle, idle-time.Since(t.used))
}

// finishTurn waits for the end of the turn on an inode. To the leader that is a recall that takes longer to arrive.
func (l *leases) finishTurn(r *recall) {
	l.awaitGrant(r)
	most := turnBrief
	if r.queued {
		most = turnMax
	}
	for left := time.Duration(0); ; left = 0 {
		l.mu.Lock()
		if n := l.inodes[r.ino]; n != nil {
			left = n.turnLeft(most)
		}
		l.mu.Unlock()
		if left <= 0 || !wait.For(l.fs.ctx, left) {
			return
		}
	}
}

// awaitGrant waits for the reply with an exclusive lease that the leader has recalled already, because the next client waits.
func (l *leases) awaitGrant(r *recall) {
	l.mu.Lock()
	defer l.mu.Unlock()
	overtaken := func() bool {
		n := l.inodes[r.ino]
		return r.acquired && l.acquiring[r.ino] > 0 && (n == nil || n.serial < r.serial || n.exclusive && !n.recalled)
	}
	if !overtaken() {
		return
	}
	ctx, cancel := context.WithTimeout(l.fs.ctx, turnLate)
	defer cancel()
	for overtaken() && l.waitLocked(ctx) == nil {
	}
}

// endAcquiring ends a request for an exclusive lease, which leases.acquiring has counted.
func (l *leases) endAcquiring(ino dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.acquiring[ino]--; l.acquiring[ino] == 0 {
		delete(l.acquiring, ino)
	}
	if n := l.inodes[ino]; n != nil {
		n.turn.use()
	}
	l.news.Wake()
}

// holdTurn counts the time until done as a use of the turn on a folder, or on the folder that a file has come with.
func (l *leases) holdTurn(ino dfs.Ino) (done func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[ino]
	if n != nil && n.cameWith != 0 {
		n = l.inodes[n.cameWith]
	}
	if n == nil || n.leaf || n.turn == nil || n.turn.age() > turnMax {
		return func() {}
	}
	t := n.turn
	if t.waiting++; t.waiting == 1 {
		t.asked = time.Now()
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if t.waiting--; t.waiting == 0 {
			t.waited += time.Since(t.asked)
		}
		t.use()
	}
}

// turnLacks reports whether the client has a turn on a polled folder, and does not know whether a name is in it.
func turnLacks(l *leases, folder dfs.Ino, name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[folder]
	if n == nil || !n.polled || !n.changeable() || !nameable(name) {
		return false
	}
	_, known := n.find(name)
	return !known
}

// joinTurn notes that a file has come with the lease on a folder.
func (l *leases) joinTurn(file, folder dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[file]; n != nil {
		n.cameWith = folder
	}
}

// passesFiles reports whether the files that were renamed into a folder will go with its lease.
func (l *leases) passesFiles(folder dfs.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[folder]
	return n != nil && n.turn != nil && len(n.turn.files) <= turnFiles
}

// passFiles writes back the few small files that were renamed into place in a turn, and gives up their leases as the leader wants
// that on the folder. The next client is likely to read them, and would need a recall for each.
func (r *recall) passFiles() (back []*metapb.Returned) {
	fs := r.fs
	fs.leases.mu.Lock()
	var files []dfs.Ino
	if t := r.lease.turn; t != nil && len(t.files) <= turnFiles {
		files, t.files = t.files, nil
	}
	fs.leases.mu.Unlock()
	if len(files) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.ctx, turnFlush)
	defer cancel()
	for _, ino := range files {
		if in := fs.find(ino); in != nil {
			if in.closedAndSmall() {
				_ = in.flush(ctx) // the lease on a file with uncommitted bytes stays
			}
			in.release()
		}
	}
	if fs.changes.flush(ctx) != nil {
		return nil
	}
	return fs.giveUpLeases(files, r.downgrade)
}

// closedAndSmall reports whether programs are done with a small file.
func (in *inode) closedAndSmall() bool {
	in.fs.mu.RLock()
	defer in.fs.mu.RUnlock()
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.opens == 0 && in.size() <= nearBytes
}
