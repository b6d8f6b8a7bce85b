package client

import (
	"context"
	"time"

	"dfs/proto/metapb"
)

// Bounds of stripe leases.
const (
	stripesRun   = 1 << 20     // bytes in a row, after which a program is likely to go on
	stripesWorth = 16          // writes for which a lease pays
	stripesTries = 3           // leases in a row that do not pay,
	stripesPause = time.Second // then the client takes turns for so long
)

// striping lets a program write its own parts of a file while programs on other mounts write theirs. It foresees where the
// writes of one File go, and asks for a lease on those bytes alone. See docs/internals/sharing.md.
type striping struct {
	run, last span  // bytes that were written in a row: the present ones, and those before
	step      int64 // between the beginnings of the last three runs, if they follow a pattern; else 0

	uses, tries int // writes under the last lease, and leases since one has paid
	pause       time.Time
}

// note takes over a write.
func (s *striping) note(w span) {
	if w.from == s.run.to {
		if s.run.to = w.to; s.run.to-s.run.from > s.last.to-s.last.from {
			s.step = 0
		}
		return
	}
	step, width := w.from-s.run.from, s.run.to-s.run.from
	if s.step = 0; step > width && step == s.run.from-s.last.from && width == s.last.to-s.last.from {
		s.step = step
	}
	s.last, s.run = s.run, w
}

// inRun reports whether an offset lies behind the start of the present run.
func (s *striping) inRun(off int64) bool { return off > s.run.from }

// wrote counts a write under a stripe lease.
func (s *striping) wrote() { s.uses++ }

// foreseen returns the stripes that a write belongs to; nil if the program shows no pattern, or stripes have not paid.
func (s *striping) foreseen(w span) *metapb.Stripes {
	switch {
	case s.step == 0 && w.from-s.run.from < stripesRun, time.Now().Before(s.pause), !useStripes.on():
		return nil
	case s.step == 0:
		return &metapb.Stripes{From: uint64(w.from)}
	}
	return &metapb.Stripes{From: uint64(s.run.from), Width: uint64(s.last.to - s.last.from), Step: uint64(s.step)}
}

// mayAsk counts a request for a stripe lease. Programs that also read or lock the file do better with turns.
func (s *striping) mayAsk() bool {
	if s.uses >= stripesWorth {
		s.tries = 0
	}
	if s.uses, s.tries = 0, s.tries+1; s.tries > stripesTries {
		s.tries, s.pause = stripesTries-1, time.Now().Add(stripesPause)
		return false
	}
	return true
}

// within reports whether all bytes of a span lie in stripes, which may be nil.
func within(s span, stripes *metapb.Stripes) bool {
	from, to := uint64(s.from), uint64(s.to)
	if stripes == nil || from < stripes.From || to < from || to > stripes.To {
		return false
	}
	return stripes.Step == 0 || (from-stripes.From)%stripes.Step+to-from <= stripes.Width
}

// pin is leases.pin for a part of a write, with a stripe lease where that serves. It clears w.GoesOn for a last part.
//
// The whole call must lie in the stripes: between two leases another client could see one half of it.
func (f *File) pin(ctx context.Context, part span, w *WriteOptions) (n *cachedInode, err error) {
	in, s, call := f.in, &f.striping, part
	goesOn := !w.Begins && s.inRun(part.from) && part.to <= f.callEnd
	want := s.foreseen(part)
	switch {
	case w.Append || w.Direct || w.Sync || part.from < 0:
	case goesOn:
		call.to = f.callEnd
		n, err = in.pinStripes(ctx, call)
	case want != nil && !in.writesAlone() && !in.mayBeMapped():
		if call.to = w.end(part); call.to >= part.to {
			n, err = f.beginStripes(ctx, call, want)
		}
	}
	if f.callEnd = 0; n == nil && err == nil {
		if in.striped() {
			in.endParts(nil) // the leader recalls that lease first
		}
		return in.fs.pin(ctx, in)
	}
	if n != nil && n.stripes != nil {
		s.wrote()
		if f.callEnd = call.to; part.to == call.to {
			w.GoesOn = nil
		}
	}
	return n, err
}

// end returns where the call of a first part ends, or less than the part's end if that is unknown.
func (w *WriteOptions) end(part span) int64 {
	switch {
	case w.GoesOn == nil:
		return part.to
	case w.Length == nil:
		return -1
	}
	return part.from + w.Length()
}

// beginStripes pins a lease for a new call, if the client has fitting stripes or the leader grants a lease at once.
func (f *File) beginStripes(ctx context.Context, call span, want *metapb.Stripes) (*cachedInode, error) {
	in := f.in
	n, err := in.pinStripes(ctx, call)
	if want.To = uint64(call.to); n == nil && err == nil && within(call, want) && f.striping.mayAsk() {
		if err = in.fs.link.announce(ctx); err == nil {
			n, err = in.fs.acquire(ctx, in, want)
		}
	}
	if n != nil && n.stripes != nil && (!within(call, n.stripes) || in.mayBeMapped() || in.hasStores()) { // stores may lie anywhere
		in.fs.leases.unpin(n, nil)
		return nil, nil
	}
	return n, err
}

// pinStripes pins the stripe lease, if the client has one with these bytes. Between two parts it waits for a new leader.
func (in *inode) pinStripes(ctx context.Context, s span) (*cachedInode, error) {
	for l := in.fs.leases; ; {
		l.mu.Lock()
		n := l.entry(in.ino)
		has := n != nil && n == in.based && within(s, n.stripes) && (!n.recalled() || n.parts != nil)
		if has && l.valid() {
			n.pins++
			n.parts = nil
			l.mu.Unlock()
			return n, nil
		}
		keeps := has && n.parts.awaited()
		l.mu.Unlock()
		if !keeps {
			return nil, nil
		}
		if err := pauseFor(ctx, time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// writesAlone reports whether the next write can have the exclusive lease on the whole file.
func (in *inode) writesAlone() bool {
	l := in.fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(in.ino)
	return n != nil && n.Mode() == modeExclusive && (!n.recalled() || n.parts != nil)
}

// striped reports whether the client has a stripe lease on the file.
func (in *inode) striped() bool {
	l := in.fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(in.ino)
	return n != nil && n.stripes != nil
}

// endStripes has the leader recall all stripe leases on the file, if this client has one.
func (in *inode) endStripes(ctx context.Context) (err error) {
	if in.striped() {
		_, err = in.fs.GetAttr(ctx, in.ino)
	}
	return err
}

// mayBeMapped reports whether a recall would make the kernel drop pages. The kernel then discards the attributes whose request
// has caused that recall, and keeps a size without the bytes of other mounts.
func (in *inode) mayBeMapped() bool { return in.fs.kernel.present() && in.mapped(false) }
