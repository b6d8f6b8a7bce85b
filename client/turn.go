package client

import (
	"context"
	"slices"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// Bounds of a turn.
const (
	turnMax     = 40 * time.Millisecond  // from the grant, if another client waits for a turn
	turnBrief   = 5 * time.Millisecond   // the same if the other client needs the inode for one call only
	turnPolls   = 400 * time.Millisecond // the same in a polled folder, if passing the lease on takes long
	turnWaits   = 200 * time.Millisecond // so much time for requests does not count for turnMax: the servers may be far away
	turnIdle    = time.Millisecond       // without a use, if programs seem to be done
	turnPause   = 5 * time.Millisecond   // else: a busy machine makes programs pause
	turnsInVain = 2                      // recalls in a row that wait for an idle program
	turnBusy    = 8                      // writes after which programs do not seem to be done with a file
	turnLate    = 10 * time.Millisecond  // a recall waits so long for the grant that it has overtaken
	turnFiles   = 4                      // so few files of a turn go with the folder,
	turnFlush   = 400 * time.Millisecond // if they are written back in this time
)

// turn is the first moments of an exclusive lease that other clients want too. To pass a lease on costs as much as
// hundreds of changes in memory. So a recall waits while a program makes one change after the other.
// A program that waits for another mount makes no change, so a client whose programs were idle during the last recalls
// answers at once.
type turn struct {
	began   time.Time
	longer  time.Duration // than turnMax
	used    time.Time     // the last change, or the last use of a file that came with the folder
	uses    int
	waiting int           // requests under way for the program that has the turn
	asked   time.Time     // since then
	waited  time.Duration // for earlier requests
	wanted  bool          // a recall is under way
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

func (a *advisor) turnOf(ino dfs.Ino) *turn {
	if h := a.of[ino]; h != nil {
		return h.turn
	}
	return nil
}

// Contested begins a turn: a lease has become exclusive that other clients want too.
func (a *advisor) Contested(ino dfs.Ino, polled bool) {
	if useTurns.on() {
		a.hintsOf(ino).turn = a.turnOf(ino).next(polled)
	}
}

// Used notes that a program changes an inode, or waits to do so. That keeps its turn going.
func (a *advisor) Used(ino dfs.Ino) {
	if t := a.turnOf(ino); t != nil {
		if t.used, t.uses = time.Now(), t.uses+1; t.wanted {
			a.idle = 0
		}
	}
}

// Found notes a lookup that memory has answered.
func (a *advisor) Found(folder, ino dfs.Ino) {
	if h := a.of[ino]; h != nil && h.cameWith == folder {
		a.Used(folder)
	}
}

// cameWith notes that a file has come with the lease on a folder.
func (a *advisor) cameWith(file, folder dfs.Ino) { a.hintsOf(file).cameWith = folder }

// hasTurns reports whether other clients have competed for the lease.
func (a *advisor) hasTurns(ino dfs.Ino) bool { return a.turnOf(ino) != nil }

// turnWithin reports whether a turn has begun in the last d.
func (a *advisor) turnWithin(ino dfs.Ino, d time.Duration) bool {
	t := a.turnOf(ino)
	return t != nil && time.Since(t.began) < d
}

// recalled notes the recall of an exclusive lease. awaited says that a program is still waiting for that lease.
func (a *advisor) recalled(ino dfs.Ino, awaited bool) {
	if t := a.turnOf(ino); t != nil && !t.wanted {
		t.wanted = true
		a.idle++
	}
	if awaited {
		a.idle = 0
	}
}

// returned notes the end of a recall.
func (a *advisor) returned(ino dfs.Ino) {
	if t := a.turnOf(ino); t != nil {
		if t.wanted = false; !t.changed {
			a.wishes.end(ino) // a client that only looks into the folder needs no turns
		}
	}
}

// hold counts the time until done as a use of the turn on a folder, or on the folder that a file has come with. done is nil
// without such a turn.
func (a *advisor) hold(ino dfs.Ino, file bool) (done func()) {
	if h := a.of[ino]; h != nil && (file || h.cameWith != 0) {
		ino = h.cameWith
	}
	t := a.turnOf(ino)
	if t == nil || t.age() > turnMax {
		return nil
	}
	if t.waiting++; t.waiting == 1 {
		t.asked = time.Now()
	}
	return func() {
		if t.waiting--; t.waiting == 0 {
			t.waited += time.Since(t.asked)
		}
		a.Used(ino)
	}
}

// passes reports whether the files that were renamed into a folder will go with its lease.
func (a *advisor) passes(folder dfs.Ino) bool {
	t := a.turnOf(folder)
	return t != nil && len(t.files) <= turnFiles && usePassFiles.on()
}

// takePassed returns those files.
func (a *advisor) takePassed(folder dfs.Ino) (files []dfs.Ino) {
	if t := a.turnOf(folder); a.passes(folder) {
		files, t.files = t.files, nil
	}
	return files
}

// holder says how an exclusive lease is used.
type holder struct {
	file   bool
	busy   bool // a change is under way
	queued bool // the other client wants a turn, and not just one call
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
func (a *advisor) turnLeft(ino dfs.Ino, h holder) time.Duration {
	t := a.turnOf(ino)
	if t == nil {
		return 0
	}
	left, idle := turnBrief-time.Since(t.began), turnPause
	if h.queued {
		left = turnMax - t.age()
	}
	switch {
	case h.busy || t.waiting > 0:
		return min(left, turnIdle)
	case t.wanted && a.idle > turnsInVain:
		return 0
	case h.file && t.uses < turnBusy || t.placed:
		idle = turnIdle
	}
	return min(left, turnIdle, idle-time.Since(t.used))
}

// turnLeft asks the advisor how long a recall should wait.
//
// +checklocks:fs.leases.mu
func (fs *FS) turnLeft(ino dfs.Ino, queued bool) time.Duration {
	n := fs.leases.entry(ino)
	if n == nil || !n.writes() || n.recalled() {
		return 0
	}
	return fs.advice.turnLeft(ino, holder{file: n.leaf, busy: n.pins > 0 || n.busy > 0, queued: queued})
}

// finishTurn waits for the end of the turn on an inode. To the leader that is a recall that takes longer to arrive.
func (r *recall) finishTurn() {
	fs, l := r.fs, r.fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	awaited := l.acquiring[r.ino] > 0
	r.awaitGrant()
	if n := l.entry(r.ino); n != nil && n.writes() {
		fs.advice.recalled(r.ino, awaited)
	}
	for left := fs.turnLeft(r.ino, r.queued); left > 0 && fs.ctx.Err() == nil; left = fs.turnLeft(r.ino, r.queued) {
		l.mu.Unlock()
		fs.life.sleep(left)
		l.mu.Lock()
	}
}

// awaitGrant waits for the reply with an exclusive lease that the leader has recalled already, because the next client waits.
//
// +checklocks:r.fs.leases.mu
func (r *recall) awaitGrant() {
	l := r.fs.leases
	overtaken := func() bool {
		n := l.entry(r.ino)
		return r.acquired && l.acquiring[r.ino] > 0 && (n == nil || n.serial < r.serial || n.writes() && !n.recalled())
	}
	if !overtaken() {
		return
	}
	ctx, cancel := context.WithTimeout(r.fs.ctx, turnLate)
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
	l.seen.Used(ino)
	l.news.Wake()
}

// holdTurn counts the time until done as a use of the turn on a folder, or on the folder that a file has come with.
func (fs *FS) holdTurn(ino dfs.Ino) (done func()) {
	l := fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(ino)
	end := fs.advice.hold(ino, n != nil && n.leaf)
	if end == nil {
		return func() {}
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		end()
	}
}

// turnLacks reports whether the client has a turn on a polled folder, and does not know whether a name is in it.
func turnLacks(l *leases, folder dfs.Ino, name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(folder)
	if n == nil || !n.polled || !n.changeable() || !nameable(name) {
		return false
	}
	_, known := n.find(name)
	return !known
}

// joinTurn notes that a file has come with the lease on a folder.
func (fs *FS) joinTurn(file, folder dfs.Ino) {
	l := fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.entry(file) != nil {
		fs.advice.cameWith(file, folder)
	}
}

// passesFiles reports whether the files that were renamed into a folder will go with its lease.
func (fs *FS) passesFiles(folder dfs.Ino) bool {
	fs.leases.mu.Lock()
	defer fs.leases.mu.Unlock()
	return fs.advice.passes(folder)
}

// passFiles writes back the few small files that were renamed into place in a turn, and gives up their leases as the leader wants
// that on the folder. The next client is likely to read them, and would need a recall for each.
func (r *recall) passFiles() (back []*metapb.Returned) {
	fs := r.fs
	fs.leases.mu.Lock()
	files := fs.advice.takePassed(r.ino)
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
	in.fs.files.mu.RLock()
	defer in.fs.files.mu.RUnlock()
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.opens == 0 && in.size() <= nearBytes
}
