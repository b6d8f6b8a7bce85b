package lease

import (
	"context"
	"slices"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/meta"
	"dfs/proto/metapb"
)

// A byte-range lease lets a session write some bytes of a file in memory, while other sessions write other bytes. None of them
// knows the file's size. So each read and each other change recalls all byte-range leases, also that of its own session.
// See docs/internals/sharing.md.

// overlap reports whether two sets of byte ranges may have a byte in common.
func overlap(a, b *metapb.Stripes) bool {
	if a.From > b.From {
		a, b = b, a
	}
	if a.To <= b.From || a.Step == 0 || a.Step != b.Step {
		return a.To > b.From
	}
	shift := (b.From - a.From) % a.Step
	return shift < a.Width || shift+b.Width > a.Step
}

// isValid reports whether byte ranges are not empty, and lie within the largest file.
func isValid(r *metapb.Stripes) bool {
	inFile := r.To <= dfs.FileMax && r.Step <= dfs.FileMax
	return inFile && r.From < r.To && r.Width <= r.Step
}

// HasWriters reports whether a session should get the byte ranges that it wants, because another one may write the file too.
// Below the level, the next leader might not know byte ranges.
func (t *Table) HasWriters(session dfs.SessionID, ino dfs.Ino, want *metapb.Stripes) bool {
	if want == nil || !isValid(want) || t.term.Group().Node().Level() < format.RangeLeases {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	le := t.inodes[ino]
	return le != nil && (len(le.queue) > 0 || slices.ContainsFunc(le.leases, func(h *lease) bool { return h.exclusive && h.session.id != session }))
}

// AcquireRanges gives a session a byte-range lease, which goes on beyond want.To until it meets another one. It grants none if
// another change of the file is under way.
func (t *Table) AcquireRanges(ctx context.Context, session dfs.SessionID, ino dfs.Ino, want *metapb.Stripes) ([]*metapb.Lease, error) {
	if err := t.claim([]dfs.Ino{ino}); err != nil {
		return nil, err
	}
	leave, err := t.enqueue(ctx, session, ino)
	if err != nil {
		return nil, err
	}
	defer leave()
	bars := t.barsOf(session, ino)
	t.mu.Lock()
	defer t.mu.Unlock()
	le := t.entryLocked(ino)
	le.changing++
	defer t.doneLocked([]dfs.Ino{ino}, false)
	for t.clearRangesLocked(session, le, want) || le.reads > 0 {
		if err := t.waitLocked(ctx, le); err != nil {
			return nil, err
		}
	}
	s := t.attachedLocked(session)
	if s == nil || t.isFullLocked(s) {
		return nil, nil
	}
	if le.changing > 1 || t.barred(bars, ino) {
		return nil, nil
	}
	got := &metapb.Stripes{From: want.From, To: dfs.FileMax, Width: want.Width, Step: want.Step}
	for _, h := range le.leases {
		if overlap(h.ranges, got) {
			got.To = h.ranges.From
		}
	}
	return []*metapb.Lease{t.toProtoLocked(ino, t.addRangesLocked(s, ino, got))}, nil
}

// clearRangesLocked recalls the leases that stand in the way of a byte-range lease, and reports whether there are any.
//
// +checklocks:t.mu
func (t *Table) clearRangesLocked(session dfs.SessionID, le *leaseEntry, want *metapb.Stripes) (some bool) {
	for _, h := range le.leases {
		if h.ranges == nil || h.session.id == session || overlap(h.ranges, want) {
			t.recallLocked(h.ino, le, h, staysNothing)
			some = true
		}
	}
	return some
}

// +checklocks:t.mu
func (t *Table) addRangesLocked(s *session, ino dfs.Ino, ranges *metapb.Stripes) *lease {
	le := t.entryLocked(ino)
	h := t.addLocked(s, ino, le)
	t.serial++
	h.serial, h.exclusive, h.ranges = t.serial, true, ranges
	le.ranged++
	t.ranged.Add(1)
	return h
}

// +checklocks:t.mu
func (t *Table) recallRangesLocked(le *leaseEntry) {
	for _, h := range le.leases {
		if h.ranges != nil {
			t.recallLocked(h.ino, le, h, staysNothing)
		}
	}
}

// KeepRanges comes before Attach. An awaited session keeps its byte-range leases on files with unwritten bytes. This leader does
// not know their byte ranges, so they stand in the way of each new one.
func (t *Table) KeepRanges(id dfs.SessionID, inos []uint64) {
	if len(inos) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil && s.state == sessionAwaited && s.ends == 0 {
		t.keepRangesLocked(s, inos)
	}
}

// +checklocks:t.mu
func (t *Table) keepRangesLocked(s *session, inos []uint64) {
	for _, ino := range inos {
		if s.leases[dfs.Ino(ino)] == nil && !t.isFullLocked(s) {
			t.addRangesLocked(s, dfs.Ino(ino), &metapb.Stripes{To: dfs.FileMax})
		}
	}
}

// RangedCommits returns the parts of a command that its session has written under byte-range leases. They need no recall.
func (t *Table) RangedCommits(c *meta.Command) (files []*meta.FileCommit) {
	commit, is := c.Op.(*meta.Commit)
	if !is || t.ranged.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range commit.Files {
		if h := t.leaseLocked(c.Session, commit.Files[i].Ino); h != nil && h.ranges != nil {
			files = append(files, &commit.Files[i])
		}
	}
	return files
}
