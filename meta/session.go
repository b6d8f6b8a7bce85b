package meta

import (
	"slices"

	"dfs"
)

// Sizes of grants. The first grant of inode numbers is small, because most sessions only read.
const (
	inodesFirst = 16
	inodesGrant = 4096
	chunksGrant = 64
)

// rangesMax is how many ranges of each sort a session keeps. It may no longer use the rest of older ones.
const rangesMax = 16

// inodesEnd bounds inode numbers: the high 16 bits name snapshots and hidden folders.
const inodesEnd = 1 << 48

func (o *GrantIDs) apply(tx *tx) (Reply, error) {
	if err := tx.needSession(); err != nil {
		return Reply{}, err
	}
	var inodes, chunks uint64
	if o.Inodes {
		inodes = inodesGrant
	}
	if o.Chunks {
		chunks = chunksGrant
	}
	return tx.grant(tx.tally, inodes, chunks)
}

// grant gives a session numbers that no session had before.
func (tx *tx) grant(t *tally, inodes, chunks uint64) (Reply, error) {
	c, err := tx.v.counters()
	if err != nil {
		return Reply{}, err
	}
	if c.nextIno+inodes > inodesEnd || c.nextChunk+chunks > 1<<dfs.ChunkSeqBits {
		return Reply{}, dfs.ENOSPC
	}
	var rep Reply
	if inodes > 0 {
		rep.Inodes = Range{c.nextIno, c.nextIno + inodes}
		t.inodes = addRange(t.inodes, rep.Inodes)
		c.nextIno += inodes
	}
	if chunks > 0 {
		rep.Chunks = Range{c.nextChunk, c.nextChunk + chunks}
		t.chunks = addRange(t.chunks, rep.Chunks)
		c.nextChunk += chunks
	}
	return rep, tx.t.Set(key0(kindCounters), c.encode(nil))
}

// NextChunk returns the lowest sequence number of a chunk that no session was given.
func (v View) NextChunk() (uint64, error) {
	c, err := v.counters()
	if err != nil {
		return 0, err
	}
	return c.nextChunk, nil
}

// HasFirstInodesOnly reports whether a session has got no inode numbers since it was opened.
func (s *Session) HasFirstInodesOnly() bool {
	return len(s.Inodes) == 1 && s.Inodes[0].Len() == inodesFirst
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
	c, err := v.counters()
	if err != nil || id == 0 || uint64(id) >= c.nextSession {
		return false, err
	}
	t, err := v.tally(id)
	return t == nil && err == nil, err
}

// Writes reports whether a session writes a chunk, or may.
func (v View) Writes(id dfs.SessionID, chunk dfs.ChunkID) (bool, error) {
	c, err := v.chunk(chunk)
	if err != nil || c != nil {
		return c != nil && c.owner == id, err
	}
	t, err := v.tally(id)
	if err != nil || t == nil {
		return false, err
	}
	return slices.ContainsFunc(t.chunks, func(r Range) bool { return r.Contains(chunk.Seq()) }), nil
}

// takeChunk takes a number from those that the session may use for chunks; false when it is not among them.
func (tx *tx) takeChunk(seq uint64) bool {
	t := tx.tally
	for i, r := range t.chunks {
		if !r.Contains(seq) {
			continue
		}
		var list []Range // a new slice, because the command may still be refused
		list = append(list, t.chunks[:i]...)
		if r.From < seq {
			list = append(list, Range{r.From, seq})
		}
		if seq+1 < r.To {
			list = append(list, Range{seq + 1, r.To})
		}
		list = append(list, t.chunks[i+1:]...)
		t.chunks = list[max(0, len(list)-rangesMax):]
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
	if o.Nonce == 0 || len(o.Host) > hostMax || len(o.Mountpoint) > hostMax || len(o.Version) > hostMax {
		return Reply{}, dfs.EINVAL
	}
	nonceKey := key1(kindNonce, o.Nonce)
	b, err := tx.t.Get(nonceKey)
	if err != nil {
		return Reply{}, err
	}
	if b != nil {
		return o.again(tx, b)
	}
	if o.Area.InSnapshot() {
		if _, err := tx.v.GetAttr(o.Area); err != nil || o.Restrict&dfs.ReadOnly == 0 {
			return Reply{}, orVerdict(err, dfs.EROFS)
		}
	} else if o.Area != 0 {
		switch is, numbered, err := tx.v.Area(o.Area); {
		case err != nil:
			return Reply{}, err
		case !is:
			return Reply{}, dfs.ENOENT
		case !numbered:
			return Reply{}, dfs.EAGAIN
		}
	}
	c, err := tx.v.counters()
	if err != nil {
		return Reply{}, err
	}
	t := tally{restrict: o.Restrict, area: o.Area}
	rep, err := tx.grant(&t, inodesFirst, chunksGrant)
	if err != nil {
		return Reply{}, err
	}
	if c, err = tx.v.counters(); err != nil {
		return Reply{}, err
	}
	rep.Session = dfs.SessionID(c.nextSession)
	c.nextSession++
	c.sessions++
	if err := tx.t.Set(key0(kindCounters), c.encode(nil)); err != nil {
		return Reply{}, err
	}
	id := uint64(rep.Session)
	s := Session{Nonce: o.Nonce, Host: o.Host, Mountpoint: o.Mountpoint, Version: o.Version, Opened: tx.c.Time}
	if err := tx.t.Set(key1(kindSession, id), encodeSession(nil, &s)); err != nil {
		return Reply{}, err
	}
	if err := tx.t.Set(key1(kindTally, id), t.encode(nil)); err != nil {
		return Reply{}, err
	}
	return rep, tx.t.Set(nonceKey, encodeNumber(nil, id))
}

// again answers a nonce that has a session already. The client did not get the first answer, so it has used none of
// its numbers.
func (o *OpenSession) again(tx *tx, b []byte) (Reply, error) {
	id, err := decodeNumber("nonce", b)
	if err != nil {
		return Reply{}, err
	}
	t, err := tx.v.tally(dfs.SessionID(id))
	if err != nil {
		return Reply{}, err
	}
	rep := Reply{Session: dfs.SessionID(id)}
	if t != nil && len(t.inodes) > 0 {
		rep.Inodes = t.inodes[len(t.inodes)-1]
	}
	if t != nil && len(t.chunks) > 0 {
		rep.Chunks = t.chunks[len(t.chunks)-1]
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
	c, err := tx.v.counters()
	if err != nil {
		return Reply{}, err
	}
	c.add(t.counts)
	c.sessions--
	if err := tx.t.Set(key0(kindCounters), c.encode(nil)); err != nil {
		return Reply{}, err
	}
	if err := tx.sealAll(s.ID); err != nil {
		return Reply{}, err
	}
	if err := tx.unlockAll(s.ID); err != nil {
		return Reply{}, err
	}
	if err := tx.deleteRows(key1(kindReply, id), after(kindReply, id)); err != nil {
		return Reply{}, err
	}
	for _, k := range [...][]byte{key1(kindTally, id), key1(kindNonce, s.Nonce), key1(kindSession, id)} {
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
		if t == nil || t.void >= o.Term {
			continue
		}
		t.void = o.Term
		if err := tx.t.Set(key1(kindTally, uint64(id)), t.encode(nil)); err != nil {
			return Reply{}, err
		}
	}
	return Reply{}, nil
}

// Phase counts how often a session has begun to rest, and has woken. It only grows, so a late request changes nothing.
type Phase uint64

// Rests reports whether the session has no leases, and has sent all its changes. A new leader does not wait for it.
func (p Phase) Rests() bool { return p%2 == 1 }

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
	if err != nil || t == nil || t.phase >= o.Phase {
		return Reply{}, err
	}
	t.phase = o.Phase
	return Reply{}, tx.t.Set(key1(kindTally, uint64(o.Session)), t.encode(nil))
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
			c.sealed, c.dirty = true, true
		}
	}
	return nil
}
