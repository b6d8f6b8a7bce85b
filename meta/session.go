package meta

import (
	"slices"

	"dfs"
	"dfs/meta/row"
)

// rangesMax is how many ranges of each sort a session keeps. It may no longer use the rest of older ones.
const rangesMax = 16

// InodesEnd bounds inode numbers: the high 16 bits name snapshots and hidden folders.
const InodesEnd = 1 << 48

func (o *GrantIDs) apply(tx *tx) (Reply, error) {
	if err := tx.needSession(); err != nil {
		return Reply{}, err
	}
	var inodes, chunks uint64
	if o.Inodes {
		inodes = row.InodesGrant
	}
	if o.Chunks {
		chunks = row.ChunksGrant
	}
	return tx.grant(tx.tally, inodes, chunks)
}

// grant gives a session numbers that no session had before.
func (tx *tx) grant(t *row.Tally, inodes, chunks uint64) (Reply, error) {
	c, err := tx.v.CountersRow()
	if err != nil {
		return Reply{}, err
	}
	if c.NextIno+inodes > InodesEnd || c.NextChunk+chunks > 1<<dfs.ChunkSeqBits {
		return Reply{}, dfs.ENOSPC
	}
	var rep Reply
	if inodes > 0 {
		rep.Inodes = Range{From: c.NextIno, To: c.NextIno + inodes}
		t.Inodes = addRange(t.Inodes, rep.Inodes)
		c.NextIno += inodes
	}
	if chunks > 0 {
		rep.Chunks = Range{From: c.NextChunk, To: c.NextChunk + chunks}
		t.Chunks = addRange(t.Chunks, rep.Chunks)
		c.NextChunk += chunks
	}
	return rep, tx.t.Set(row.Key0(row.KindCounters), c.Encode(nil))
}

// skipChunks gives out no more chunk numbers below next: see timeline.Skip.
func (tx *tx) skipChunks(next uint64) error {
	c, err := tx.v.CountersRow()
	if err != nil || next <= c.NextChunk {
		return err
	}
	c.NextChunk = next
	return tx.t.Set(row.Key0(row.KindCounters), c.Encode(nil))
}

// NextChunk returns the lowest sequence number of a chunk that no session was given.
func (v View) NextChunk() (uint64, error) {
	c, err := v.CountersRow()
	if err != nil {
		return 0, err
	}
	return c.NextChunk, nil
}

// addRange adds a range above all others.
func addRange(list []Range, r Range) []Range {
	if n := len(list); n > 0 && list[n-1].To == r.From {
		list[n-1].To = r.To
		return list
	}
	list = append(list, r)
	return list[max(0, len(list)-rangesMax):]
}

// Ended reports whether there was such a session, and is none now. No session gets its id again.
func (v View) Ended(id dfs.SessionID) (bool, error) {
	c, err := v.CountersRow()
	if err != nil || id == 0 || uint64(id) >= c.NextSession {
		return false, err
	}
	t, err := v.tally(id)
	return t == nil && err == nil, err
}

// Writes reports whether a session writes a chunk, or may.
func (v View) Writes(id dfs.SessionID, chunk dfs.ChunkID) (bool, error) {
	c, err := v.chunk(chunk)
	if err != nil || c != nil {
		return c != nil && c.Owner == id, err
	}
	t, err := v.tally(id)
	if err != nil || t == nil {
		return false, err
	}
	return slices.ContainsFunc(t.Chunks, func(r Range) bool { return r.Contains(chunk.Seq()) }), nil
}

// takeChunk takes a number from those that the session may use for chunks; false when it is not among them.
func (tx *tx) takeChunk(seq uint64) bool {
	t := tx.tally
	for i, r := range t.Chunks {
		if !r.Contains(seq) {
			continue
		}
		var list []Range // a new slice, because the command may still be refused
		list = append(list, t.Chunks[:i]...)
		if r.From < seq {
			list = append(list, Range{From: r.From, To: seq})
		}
		if seq+1 < r.To {
			list = append(list, Range{From: seq + 1, To: r.To})
		}
		list = append(list, t.Chunks[i+1:]...)
		t.Chunks = list[max(0, len(list)-rangesMax):]
		return true
	}
	return false
}

func (o *OpenSession) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	if o.Restrict&^(dfs.ReadOnly|dfs.SquashRoot) != 0 {
		return Reply{}, dfs.EINVAL // of a later version: the session must not seem to have it
	}
	if o.Nonce == 0 || len(o.Host) > row.HostMax || len(o.Mountpoint) > row.HostMax || len(o.Version) > row.HostMax {
		return Reply{}, dfs.EINVAL
	}
	nonceKey := row.Key1(row.KindNonce, o.Nonce)
	b, err := tx.t.Get(nonceKey)
	if err != nil {
		return Reply{}, err
	}
	if b != nil {
		return o.again(tx, b)
	}
	if o.Subvolume.InSnapshot() {
		if _, err := tx.v.GetAttr(o.Subvolume); err != nil || o.Restrict&dfs.ReadOnly == 0 {
			return Reply{}, orVerdict(err, dfs.EROFS)
		}
	} else if o.Subvolume != 0 {
		switch is, numbered, err := tx.v.Subvolume(o.Subvolume); {
		case err != nil:
			return Reply{}, err
		case !is:
			return Reply{}, dfs.ENOENT
		case !numbered:
			return Reply{}, dfs.EAGAIN
		}
	}
	c, err := tx.v.CountersRow()
	if err != nil {
		return Reply{}, err
	}
	t := row.Tally{Restrict: o.Restrict, Area: o.Subvolume}
	rep, err := tx.grant(&t, row.InodesFirst, row.ChunksGrant)
	if err != nil {
		return Reply{}, err
	}
	if c, err = tx.v.CountersRow(); err != nil {
		return Reply{}, err
	}
	rep.Session = dfs.SessionID(c.NextSession)
	c.NextSession++
	c.Sessions++
	if err := tx.t.Set(row.Key0(row.KindCounters), c.Encode(nil)); err != nil {
		return Reply{}, err
	}
	id := uint64(rep.Session)
	s := Session{Nonce: o.Nonce, Host: o.Host, Mountpoint: o.Mountpoint, Version: o.Version, Opened: tx.c.Time}
	if err := tx.t.Set(row.Key1(row.KindSession, id), row.EncodeSession(nil, &s)); err != nil {
		return Reply{}, err
	}
	if err := tx.t.Set(row.Key1(row.KindTally, id), t.Encode(nil)); err != nil {
		return Reply{}, err
	}
	return rep, tx.t.Set(nonceKey, row.EncodeNumber(nil, id))
}

// again answers a nonce that has a session already. The client did not get the first answer, so it has used none of
// its numbers.
func (o *OpenSession) again(tx *tx, b []byte) (Reply, error) {
	id, err := row.DecodeNumber("nonce", b)
	if err != nil {
		return Reply{}, err
	}
	t, err := tx.v.tally(dfs.SessionID(id))
	if err != nil {
		return Reply{}, err
	}
	rep := Reply{Session: dfs.SessionID(id)}
	if t != nil && len(t.Inodes) > 0 {
		rep.Inodes = t.Inodes[len(t.Inodes)-1]
	}
	if t != nil && len(t.Chunks) > 0 {
		rep.Chunks = t.Chunks[len(t.Chunks)-1]
	}
	return rep, nil
}

// apply removes the session with its kept answers (PendingMax at most), seals its chunks, and removes its locks. It
// succeeds for a session that is gone already.
func (o *CloseSession) apply(tx *tx) (Reply, error) {
	if tx.tally != nil && tx.c.Session != o.Session {
		return Reply{}, dfs.EPERM
	}
	s, ok, err := tx.v.Session(o.Session)
	if err != nil || !ok {
		return Reply{}, err
	}
	id := uint64(s.ID)
	t, err := tx.v.tally(s.ID)
	if err != nil || t == nil {
		return Reply{}, err
	}
	c, err := tx.v.CountersRow()
	if err != nil {
		return Reply{}, err
	}
	c.Add(t.Counts)
	c.Sessions--
	if err := tx.t.Set(row.Key0(row.KindCounters), c.Encode(nil)); err != nil {
		return Reply{}, err
	}
	if err := tx.sealAll(s.ID); err != nil {
		return Reply{}, err
	}
	if err := tx.unlockAll(s.ID); err != nil {
		return Reply{}, err
	}
	if err := tx.deleteRows(row.Key1(row.KindReply, id), row.After(row.KindReply, id)); err != nil {
		return Reply{}, err
	}
	for _, k := range [...][]byte{row.Key1(row.KindTally, id), row.Key1(row.KindNonce, s.Nonce), row.Key1(row.KindSession, id)} {
		if err := tx.t.Delete(k); err != nil {
			return Reply{}, err
		}
	}
	return Reply{}, nil
}

// VoidLeases revokes the old leases of some sessions, because the leader of a term continues without them. Other
// sessions may change the same inodes. Later leaders need to know, because such a session may attach to them first.
type VoidLeases struct {
	Term     uint64
	Sessions []dfs.SessionID // sessions that are gone need no note
}

func (o *VoidLeases) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	for _, id := range o.Sessions {
		t, err := tx.v.tally(id)
		if err != nil {
			return Reply{}, err
		}
		if t == nil || t.Void >= o.Term {
			continue
		}
		t.Void = o.Term
		if err := tx.t.Set(row.Key1(row.KindTally, uint64(id)), t.Encode(nil)); err != nil {
			return Reply{}, err
		}
	}
	return Reply{}, nil
}

// SetPhase notes that a session rests, or has woken. It succeeds for a session that is gone, or in a later phase.
type SetPhase struct {
	Session dfs.SessionID
	Phase   Phase
}

func (o *SetPhase) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	t, err := tx.v.tally(o.Session)
	if err != nil || t == nil || t.Phase >= o.Phase {
		return Reply{}, err
	}
	t.Phase = o.Phase
	return Reply{}, tx.t.Set(row.Key1(row.KindTally, uint64(o.Session)), t.Encode(nil))
}

// sealAll seals the chunks that the session was writing, because no other session writes them.
func (tx *tx) sealAll(id dfs.SessionID) error {
	list, err := tx.v.Unsealed(id)
	if err != nil {
		return err
	}
	for i := range list {
		c, err := tx.chunk(list[i].ID)
		if err != nil {
			return err
		}
		if c != nil {
			c.Sealed, c.Dirty = true, true
		}
	}
	return nil
}

// JobsMountpoint is how the mountpoint of a session begins by which a master moves data. The master's name follows.
const JobsMountpoint = "jobs of "
