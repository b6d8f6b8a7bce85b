package lease

import (
	"maps"
	"slices"
	"time"

	"dfs"
	"dfs/meta"
	"dfs/meta/raft/group"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Inherit gives the heir of a session shared leases on those folders that the session has leases on. A change by
// another session that waits for them waits for the heir too. It fails when the leader does not know the leases of both.
func (t *Table) Inherit(from, heir dfs.SessionID, folders []dfs.Ino) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	old, s := t.bequeathingLocked(from), t.attachedLocked(heir)
	if old == nil || s == nil {
		return false
	}
	old.heir = heir
	for _, ino := range folders {
		if old.leases[ino] != nil {
			t.grantSharedLocked(s, ino)
		}
	}
	return true
}

// Reclaim is Inherit for a session whose process died before it could attach to this leader. The heir says which leases it had.
// The session stays awaited, so the grace period lasts until its last fsyncs are replayed. r may be nil.
func (t *Table) Reclaim(from, heir dfs.SessionID, r *metapb.Reclaim) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	old, s := t.sessions[from], t.attachedLocked(heir)
	if r == nil || s == nil || old == nil {
		return false
	}
	if old.state != sessionAwaited || r.LeaseTerm < old.revoked {
		return false
	}
	old.heir = heir
	t.keepRangesLocked(old, r.Striped)
	for _, ino := range r.Keep {
		if !t.isFullLocked(old) {
			t.grantLocked(old, dfs.Ino(ino), t.entryLocked(dfs.Ino(ino)), true)
		}
	}
	for _, ino := range r.Named {
		if !t.isFullLocked(s) {
			t.grantSharedLocked(s, dfs.Ino(ino))
		}
	}
	return true
}

// Bequeath comes after Inherit or Reclaim. When the session ends, its heir gets its leases on some files. So no other session sees a file
// before the heir has written the bytes in the mount's journal again. Not earlier, because the last fsyncs are replayed first.
//
// journaled lists the files with uncommitted bytes, if the journal has all of those. The heir then needs no replay, and gets the
// leases also if the session is abandoned.
func (t *Table) Bequeath(from dfs.SessionID, files, journaled []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[from]; s != nil {
		s.bequest, s.journaled = files, slices.Sorted(slices.Values(journaled))
	}
}

// passLeasesLocked carries out Bequeath. Requests that wait for such a lease wake up, and recall it from the heir.
//
// +checklocks:t.mu
func (t *Table) passLeasesLocked(old *session) {
	heir := t.attachedLocked(old.heir)
	if heir != nil {
		if heir.forebear = old.forebear; old.withheld != nil {
			heir.forebear = old
		}
	}
	for _, file := range old.bequest {
		ino := dfs.Ino(file)
		h := old.leases[ino]
		if h == nil || h.pagesOnly {
			continue
		}
		if heir == nil || heir.leases[ino] != nil || t.isFullLocked(heir) {
			continue
		}
		exclusive, ranges := h.exclusive, h.ranges
		if t.removeLocked(ino, h); ranges != nil {
			t.addRangesLocked(heir, ino, ranges)
		} else {
			t.grantSharedLocked(heir, ino)
			heir.leases[ino].exclusive = exclusive
		}
		t.signalLocked(ino, t.inodes[ino])
	}
}

// HeldOf returns a session's leases on some files, also those that are recalled.
func (t *Table) HeldOf(id dfs.SessionID, files []uint64) (held []*metapb.Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, file := range files {
		if h := t.leaseLocked(id, dfs.Ino(file)); h != nil && !h.pagesOnly {
			held = append(held, t.toProtoLocked(h.ino, h))
		}
	}
	return held
}

// LeasedBy lists the inodes that a session has leases on; false when the leader does not know that.
func (t *Table) LeasedBy(id dfs.SessionID) ([]dfs.Ino, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.bequeathingLocked(id)
	if s == nil {
		return nil, false
	}
	return slices.Collect(maps.Keys(s.leases)), true
}

// bequeathingLocked finds a session whose leases the leader knows. One that rests has none, and its kernel no names.
//
// +checklocks:t.mu
func (t *Table) bequeathingLocked(id dfs.SessionID) *session {
	if s := t.sessions[id]; s != nil && s.phase.Rests() {
		return s
	}
	return t.attachedLocked(id)
}

// Sustain counts a request of its heir as a heartbeat of a session. As there, a lease that is recalled for too long ends that.
func (t *Table) Sustain(id dfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil || s.ends > 0 || !s.stuck.IsZero() {
		return
	}
	t.stirLocked(s)
	for _, h := range s.recalls {
		if time.Since(h.recalled) > recallMax {
			return
		}
	}
	if s.seen = time.Now(); s.state == sessionAttached {
		s.until = s.seen.Add(t.leaseTime() + t.leaseSlack())
	}
}

// Bounds of one Move.
const (
	lockMovesMax = 256  // files
	entryLocks   = 4096 // after so many locks, the next file begins another entry of the log
	repliedLocks = 16   // the reply has the locks of a file with at most so many
)

// Move gives locks of a session to its heir. One entry of the log takes and gives them, so they are free under no leader.
// Moved is false if one of the sessions has ended.
func (q *Locks) Move(req *metapb.CloseSessionRequest) (out *metapb.CloseSessionReply, err error) {
	if err := group.Bound("locks", len(req.Locks), lockMovesMax); err != nil {
		return nil, err
	}
	g, from, heir := q.term.Group(), dfs.SessionID(req.Session), dfs.SessionID(req.Heir)
	for _, m := range req.Locks {
		q.Enter(heir, dfs.Ino(m.Ino))
		defer q.Leave(heir, dfs.Ino(m.Ino))
	}
	var entries [][]meta.Command
	err = q.term.Read(func(v meta.View) (err error) {
		entries, out = nil, &metapb.CloseSessionReply{}
		locks := entryLocks
		for _, m := range req.Locks {
			ino := dfs.Ino(m.Ino)
			held, err := v.LocksOf(from, ino)
			if err != nil {
				return err
			}
			if len(held) > 0 { // else this is a repetition, or the last process was just unlocking
				if locks >= entryLocks {
					entries, locks = append(entries, nil), 0
				}
				if locks += len(held); len(held) <= repliedLocks {
					put := &metapb.PutLocks{Ino: m.Ino}
					for _, l := range held {
						put.Locks = append(put.Locks, rpc.LockToProto(l))
					}
					out.Locks = append(out.Locks, put)
				}
				entries[len(entries)-1] = append(entries[len(entries)-1],
					meta.Command{Time: g.Now(), Session: from, Seq: m.Seq, Acked: req.Locks[0].Seq, Op: &meta.PutLocks{Ino: ino}},
					meta.Command{Time: g.Now(), Session: heir, Seq: m.HeirSeq, Acked: req.HeirAcked, Op: &meta.PutLocks{Ino: ino, Locks: held}})
			}
		}
		_, out.Moved, err = v.Session(from)
		return err
	})
	if err != nil || !out.Moved {
		return out, err
	}
	for i := 0; i < len(entries) && err == nil; i++ {
		var replies []meta.Reply
		replies, err = g.Node().ProposeIn(q.term.Context(), q.term.Number(), entries[i])
		out.Moved = out.Moved && !slices.ContainsFunc(replies, func(r meta.Reply) bool { return r.Expired || r.Duplicate || r.Errno != dfs.OK })
	}
	return out, g.Failure(err)
}
