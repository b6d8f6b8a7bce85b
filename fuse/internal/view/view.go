package view

import (
	"sync"
	"time"

	"dfs"
	"dfs/internal/takers"
)

// Table has a view for each inode that the kernel has got from this process. The zero value is empty.
type Table struct {
	stripes [64]stripe
	replies [64]lastReply // by thread; they displace each other
}

type stripe struct {
	mu sync.Mutex
	of map[dfs.Ino]view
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

// view is small, because the kernel may know millions of inodes.
type view struct {
	sizes
	quiet    time.Duration // by clock: the end of the last disturbance, or the time of the clean reply
	asked    time.Duration // by clock: the last reply to a request for attributes that were in doubt
	wrote    time.Duration // by clock: the last write at the end of the file; 0: the size has changed otherwise since
	rights   Rights        // of the last reply
	witness  uint32        // a thread that has got a reply since quiet; its next request is later than both
	writer   uint32        // the thread of the last write
	busy     uint16        // disturbances under way
	trust    Trust
	missed   uint8   // replies to other threads since that to the witness
	clean    bool    // a reply has gone out whose request is later than all disturbances
	unproven bool    // that reply went to an earlier witness
	raising  bool    // see Grow
	short    bool    // the kernel may have a smaller size
	refused  [2]bool // since the last disturbance: a read of the end of the file, and one behind it
	written  bool    // a write has disturbed it, whose system call may go on for a while after quiet
	held     bool    // the kernel may have cached something since the last invalidation
}

// transit is the longest time that a request or a reply is taken to be on its way.
const transit = takers.AnswerGrace

var epoch = time.Now()

func clock(t time.Time) time.Duration { return t.Sub(epoch) }

// follows reports whether a request was made after v.quiet.
func (v *view) follows(r Request) bool {
	return v.busy == 0 && (r.Thread != 0 && r.Thread == v.witness && !v.written || clock(r.Began)-v.quiet > transit)
}

// confirm ends the doubt if a request shows that the kernel has taken the clean reply.
func (v *view) confirm(r Request) {
	if v.unproven {
		r.Thread = 0
	}
	if v.clean && v.follows(r) {
		v.trust, v.clean = Sure, false
	}
}

// missedMax is how many replies other threads get before one of them becomes the witness.
const missedMax = 16

// answer notes a reply to a request.
func (v *view) answer(r Request) {
	if v.trust != Sure {
		v.asked = clock(time.Now())
		if v.missed++; r.Thread == v.witness {
			v.missed = 0
		} else if v.missed > missedMax && !v.follows(r) { // the witness may have ended, so this thread takes its place
			v.missed, v.witness, v.unproven = 0, r.Thread, true
			return
		}
	}
	switch {
	case v.trust == Sure:
		v.witness = r.Thread
	case v.clean:
		v.confirm(r)
		v.unproven = v.unproven && r.Thread != v.witness
	case v.follows(r):
		v.clean, v.unproven, v.written, v.witness, v.quiet = true, false, false, r.Thread, clock(time.Now())
	case v.witness == 0:
		v.witness = r.Thread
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
	v, known := s.of[ino]
	if known {
		change(&v)
		s.of[ino] = v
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
	v, known := s.of[a.Ino]
	switch {
	case !known && r.Certain:
		v.quiet = clock(time.Now()) - 2*transit
	case !known: // a takeover has invalidated it
		v = view{quiet: clock(time.Now()), trust: Inherited, held: true}
	case r.Certain:
		v.trust, v.clean = Sure, false
	case v.rights != RightsOf(a) && v.rights != Rights{}:
		v.trust, v.clean = Changed, false
	}
	v.tellSize(a.Size, r.Certain)
	if v.rights = RightsOf(a); !r.Began.IsZero() {
		v.answer(r)
	}
	if v.trust == Sure || v.written { // beside a writer the doubt may never end, and each write invalidates the reply anyway
		// Even a reply that is not kept must be discarded once it is old: it would displace the reply to a later call.
		keep, v.held = valid(a), true
	}
	if s.of == nil {
		s.of = map[dfs.Ino]view{}
	}
	s.of[a.Ino] = v
	return keep
}

// Mounted notes the root of a new mount, for which the kernel has no rights yet.
func (t *Table) Mounted(root dfs.Ino) {
	t.Tell(&dfs.Attr{Ino: root}, Request{Certain: true}, func(*dfs.Attr) time.Duration { return 0 })
	t.edit(root, func(v *view) { v.trust, v.held = Changed, false })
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
	v, known := s.of[ino]
	if !known {
		return Rights{}, Inherited
	}
	if v.trust != Sure && !r.Began.IsZero() {
		v.confirm(r)
		s.of[ino] = v
	}
	return v.rights, v.trust
}

// Unasked reports whether the kernel has not lately asked for rights that are in doubt. It has then checked none, as for an overlay.
func (t *Table) Unasked(ino dfs.Ino, r Request) (is bool) {
	t.edit(ino, func(v *view) { is = v.asked == 0 || clock(r.Began)-v.asked > takers.Late })
	return is
}

// Hold notes that the kernel is about to cache an ACL or a listing.
func (t *Table) Hold(ino dfs.Ino) { t.edit(ino, func(v *view) { v.held = true }) }

// Invalidate calls send, which may wait, unless the kernel has cached nothing. send reports whether the kernel knew the inode.
func (t *Table) Invalidate(ino dfs.Ino, send func() bool) {
	needed := true
	known := t.edit(ino, func(v *view) {
		if needed = v.held || v.busy > 0; needed { // another invalidation may not have arrived yet
			v.held = false
			v.busy++
		}
	})
	if needed {
		arrived := send()
		t.edit(ino, func(v *view) {
			v.held = v.held || !arrived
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
		v.written, v.witness, v.sizes = true, thread, sizes{max(v.told, end), max(v.most, end), v.done}
	})
}

// end ends a disturbance. The view may be younger than it, and has not counted it then.
func (v *view) end(counted bool) {
	now := clock(time.Now())
	v.written = v.written && now-v.quiet < transit
	if v.quiet, v.witness, v.clean, v.refused = now, 0, false, [2]bool{}; counted && v.busy > 0 {
		v.busy--
	}
}

// Forget notes that the kernel has forgotten an inode.
func (t *Table) Forget(ino dfs.Ino) {
	s := t.stripe(ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	if delete(s.of, ino); len(s.of) == 0 {
		s.of = nil // a map never shrinks
	}
}
