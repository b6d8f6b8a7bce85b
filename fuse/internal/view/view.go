package view

import (
	"math"
	"time"

	"dfs"
	"dfs/fuse/internal/replywatch"
)

// Table has a view for each inode that the kernel has got from this process. The zero value is empty.
type Table struct {
	stripes [64]stripe
	replies [64]lastReply // by thread; they displace each other
}

// Rights is the attributes by which the kernel checks permissions.
type Rights struct{ Mode, UID, GID uint32 }

// RightsOf returns those of an inode.
func RightsOf(a *dfs.Attr) Rights { return Rights{a.Mode, a.UID, a.GID} }

// Trust says whether the kernel has the rights of the last reply.
type Trust uint8

// The degrees of trust.
const (
	Sure      Trust = iota
	Changed         // it may have earlier ones
	Inherited       // it may have any that an earlier process has told it
)

// view is what the kernel may have of one inode.
type view struct {
	sizes
	call    WriteCall
	cut     Cut
	proof   proof
	quiet   time.Duration // by clock: the end of the last disturbance
	asked   time.Duration // by clock: the last reply to a request for attributes that were in doubt
	wrote   time.Duration // by clock: the last write at the end of the file; 0: the size has changed otherwise since
	held    time.Duration // by clock: until then the kernel may use something that it has cached since the last invalidation
	rights  Rights        // of the last reply
	writer  uint32        // the thread of the last write
	busy    uint16        // disturbances under way
	trust   Trust
	resized bool    // a reply since the last write may have had another size than the kernel
	guessed bool    // most was lowered by a reply that the kernel may yet have discarded
	raising bool    // see Grow
	short   bool    // the kernel may have a smaller size
	refused [2]bool // since the last disturbance: a read of the end of the file, and one behind it
	written bool    // a write has disturbed it, whose system call may go on for a while after quiet
}

// proof is the replies that the kernel will take, because their requests were made after the last disturbance.
type proof struct {
	at          time.Duration // by clock, of the first; 0: there is none
	first, last uint32        // their threads. The first may end, and the last changes with each reply
}

// transit is the longest time that a request or a reply is taken to be on its way.
const transit = replywatch.AnswerGrace

// takenWithin is the time in which the kernel takes a reply over, and begins to count its timeout. The leader assumes the same.
const takenWithin = 10 * time.Second

// forever is view.held for what has no timeout.
const forever = time.Duration(math.MaxInt64)

var epoch = time.Now()

func clock(t time.Time) time.Duration { return t.Sub(epoch) }

// doubted reports whether the kernel may have other rights than in the last reply, or a larger size.
func (v *view) doubted() bool { return v.trust != Sure || v.ceiling() > v.told }

// confirm ends the doubt if a request shows that the kernel has taken a reply of the proof.
func (t *Table) confirm(v *view, r Request) {
	p := v.proof
	if p.at == 0 || v.busy > 0 || r.Began.IsZero() {
		return
	}
	if (r.Thread == p.first || r.Thread == p.last) && t.madeAfter(r) >= p.at || clock(r.Began)-p.at > transit {
		v.trust, v.most, v.guessed, v.proof = Sure, v.told, v.guessed || v.most > v.told, proof{}
		v.beforeRead = 0
	}
}

// answer notes a reply to a request for attributes that are in doubt.
func (t *Table) answer(v *view, r Request) {
	v.asked = clock(time.Now())
	if undisturbed := t.madeAfter(r) > v.quiet && !v.written || clock(r.Began)-v.quiet > transit; !undisturbed || v.busy > 0 {
		return
	}
	if v.written, v.proof.last = false, r.Thread; v.proof.at == 0 {
		v.proof.at, v.proof.first = v.asked, r.Thread
	}
}

// Request is a request of the kernel.
type Request struct {
	Thread uint32    // 0: unknown
	Began  time.Time // zero: it proves nothing about the kernel's view

	Certain bool // the kernel cannot discard the reply
}

// edit calls change with the view of an inode, and reports whether there is one.
func (t *Table) edit(ino dfs.Ino, change func(*view)) (known bool) {
	s := t.stripe(ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	v, known := s.find(ino)
	if known {
		change(v)
		s.store(ino, v)
	}
	return known
}

func (t *Table) stripe(ino dfs.Ino) *stripe { return &t.stripes[ino%dfs.Ino(len(t.stripes))] }

// Tell notes attributes that the kernel is about to get, and returns how long it may keep them: at most what valid returns.
func (t *Table) Tell(a *dfs.Attr, r Request, valid func(*dfs.Attr) time.Duration) (keep time.Duration) {
	if a.Ino.IsHidden() { // it may have several nodes
		return valid(a)
	}
	s := t.stripe(a.Ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := clock(time.Now())
	v, known := s.find(a.Ino)
	t.confirm(v, r)
	switch {
	case !known && r.Certain:
		v.quiet = now - 2*transit
	case !known: // a takeover has invalidated it
		*v = view{quiet: now, trust: Inherited, held: forever}
	case r.Certain:
		v.trust, v.proof = Sure, proof{}
	case v.rights != RightsOf(a) && v.rights != Rights{}:
		v.trust, v.proof = Changed, proof{}
	}
	if !a.IsDir() { // a folder's old size shows no wrong bytes, and each unlink lowers it
		v.noteSize(a.Size, r)
	}
	if v.rights = RightsOf(a); v.doubted() && !r.Began.IsZero() {
		t.answer(v, r)
	}
	if !v.doubted() || v.written { // beside a writer the doubt may never end, and each write invalidates the reply anyway
		// Even a reply that is not kept must be discarded once it is old: it would displace the reply to a later call.
		keep = valid(a)
		v.held = max(v.held, now+keep+takenWithin)
	}
	s.store(a.Ino, v)
	return keep
}

// Mounted notes the root of a new mount, for which the kernel has no rights yet.
func (t *Table) Mounted(root dfs.Ino) {
	t.Tell(&dfs.Attr{Ino: root}, Request{Certain: true}, func(*dfs.Attr) time.Duration { return 0 })
	t.edit(root, func(v *view) { v.trust, v.held = Changed, 0 })
}

// Inherit notes an inode that the kernel is sure to have from an earlier process.
func (t *Table) Inherit(ino dfs.Ino) {
	t.Tell(&dfs.Attr{Ino: ino}, Request{}, func(*dfs.Attr) time.Duration { return 0 })
}

// Knows reports whether an inode has a view.
func (t *Table) Knows(ino dfs.Ino) bool { return t.edit(ino, func(*view) {}) }

// Of returns the rights of the last reply, and whether the kernel had them when it made a request.
func (t *Table) Of(ino dfs.Ino, r Request) (rights Rights, trust Trust) {
	if ino.IsHidden() {
		return Rights{}, Sure
	}
	s := t.stripe(ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	v, known := s.find(ino)
	if !known {
		return Rights{}, Inherited
	}
	if v.doubted() {
		t.confirm(v, r)
		s.store(ino, v)
	}
	return v.rights, v.trust
}

// Doubt notes rights that the kernel has not got yet, although it has just admitted a caller.
func (t *Table) Doubt(a *dfs.Attr) {
	t.edit(a.Ino, func(v *view) { v.rights, v.trust, v.proof, v.asked = RightsOf(a), Changed, proof{}, clock(time.Now()) })
}

// Unasked reports whether the kernel has not lately asked for rights that are in doubt. It has then checked none, as for an overlay.
func (t *Table) Unasked(ino dfs.Ino, r Request) (is bool) {
	t.edit(ino, func(v *view) { is = v.asked == 0 || clock(r.Began)-v.asked > replywatch.Late })
	return is
}

// Hold notes that the kernel is about to cache an ACL or a listing.
func (t *Table) Hold(ino dfs.Ino) { t.edit(ino, func(v *view) { v.held = forever }) }

// Invalidate calls send, which may wait, unless the kernel has cached nothing, or only attributes that have long timed out. So the
// end of a million leases costs as much as the walk of the last seconds. send reports whether the kernel knew the inode.
func (t *Table) Invalidate(ino dfs.Ino, send func() bool) {
	needed := true
	known := t.edit(ino, func(v *view) {
		if needed = v.held > clock(time.Now()) || v.busy > 0; needed { // another invalidation may not have arrived yet
			v.held = 0
			v.busy++
		}
	})
	if needed {
		arrived := send()
		t.edit(ino, func(v *view) {
			if !arrived {
				v.held = forever
			}
			v.end(known)
		})
	}
}

// Disturb calls do, during which the kernel may discard replies.
func (t *Table) Disturb(ino dfs.Ino, do func()) {
	known := t.edit(ino, func(v *view) { v.busy++ })
	do()
	t.edit(ino, func(v *view) { v.end(known) })
}

// Write is Disturb for a write of a thread, which do returns the end of.
func (t *Table) Write(ino dfs.Ino, thread uint32, do func() (end uint64)) {
	known := t.edit(ino, func(v *view) { v.busy, v.writer = v.busy+1, thread })
	end := do()
	t.edit(ino, func(v *view) {
		v.end(known)
		if end >= v.most {
			v.wrote = v.quiet
		}
		v.cut = Cut{}
		if v.least, v.resized, v.call.Begun = max(v.least, end), false, false; !v.short && v.trust == Sure {
			v.least = max(v.least, v.told)
		}
		v.written, v.told, v.most = true, max(v.told, end), max(v.most, end)
	})
}

// end ends a disturbance. The view may be younger than it, and has not counted it then.
func (v *view) end(counted bool) {
	now := clock(time.Now())
	v.written = v.written && now-v.quiet < transit
	v.quiet, v.proof, v.refused = now, proof{}, [2]bool{}
	if counted && v.busy > 0 {
		v.busy--
	}
}

// Forget notes that the kernel has forgotten an inode.
func (t *Table) Forget(ino dfs.Ino) {
	s := t.stripe(ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop(ino)
}
