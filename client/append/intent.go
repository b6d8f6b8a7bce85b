package append

import (
	"context"
	"slices"

	"dfs"
)

// The records of a file that is synced again and again carry intents (dfs.Intent). Once the leader
// knows the last committed piece of this session, later ones are durable as soon as the chunk
// servers have them: if this client dies, the leader finds the intents there. The client then sends
// the commits of many syncs together, a moment later.

// Track gives intents to the records of the file from now on.
func (f *File) Track() {
	f.a.mu.Lock()
	f.tracked = true
	f.a.mu.Unlock()
}

// BeCautious gives no intents to chunks without redundancy, so that no single server is needed for a replay. Call it
// before the first session.
func (a *Appender) BeCautious() { a.cautious.Store(true) }

// Cautious reports whether BeCautious was called.
func (a *Appender) Cautious() bool { return a.cautious.Load() }

func (a *Appender) takesIntents(l dfs.Layout) bool { return l.Parity() > 0 || !a.Cautious() }

// Unmark is called before the leader changes the file's bytes in another way than by a Commit:
// later pieces do not follow the last committed one.
func (f *File) Unmark() {
	f.a.mu.Lock()
	f.mark = 0
	f.a.mu.Unlock()
}

// WaitDurable is Wait. It also ends when Acknowledge can acknowledge the pieces, and then reports
// true.
func (f *File) WaitDurable(ctx context.Context, seq uint64) (bool, error) {
	return f.wait(ctx, seq, true)
}

// Acknowledge notes that an fsync reports all pieces up to seq as durable. It reports
// whether they are.
func (f *File) Acknowledge(seq uint64) bool {
	a := f.a
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.durableLocked(f, seq) {
		return false
	}
	for _, p := range f.pieces {
		if p.seq <= seq {
			p.acked = true
		}
	}
	a.stats.Early++
	return true
}

// Acknowledged reports whether all pieces were acknowledged.
func (f *File) Acknowledged() bool {
	f.a.mu.Lock()
	defer f.a.mu.Unlock()
	for _, p := range f.pieces {
		if !p.acked {
			return false
		}
	}
	return true
}

// durableLocked reports whether the leader would find all pieces up to seq if this client died now.
// They must be on disk, in chunks that the leader knows to be this session's. And their intents
// must follow what is committed, one after the other.
//
// +checklocks:a.mu
func (a *Appender) durableLocked(f *File, seq uint64) bool {
	if f.mark == 0 || f.marked != a.session {
		return false
	}
	last := f.mark
	for _, p := range f.pieces {
		if p.seq > seq {
			break
		}
		if p.stamp <= f.mark {
			continue // it is committed, and the owner is learning that
		}
		if p.prev != last || !p.hasIntent || p.state != ready && p.state != committing ||
			p.rec.chunk.committed == 0 || p.rec.chunk.session != a.session {
			return false
		}
		last = p.stamp
	}
	return true
}

// writtenLocked reports whether all pieces up to seq are on disk.
//
// +checklocks:f.a.mu
func (f *File) writtenLocked(seq uint64) bool {
	for _, p := range f.pieces {
		if p.seq <= seq && p.state != ready && p.state != committing {
			return false
		}
	}
	return true
}

// addIntentsLocked gives a record the intents of its pieces. If it has no room for all of them, it
// gets none.
//
// +checklocks:a.mu
func (a *Appender) addIntentsLocked(r *record) {
	if !a.takesIntents(r.chunk.lane.layout) {
		return
	}
	list := make([]dfs.Intent, 0, len(r.pieces))
	for _, p := range r.pieces {
		if !p.file.tracked || p.KillSuid {
			continue // set-id bits must go at once
		}
		list = append(list, dfs.Intent{
			Ino: p.file.ino, Off: uint64(p.Off), Len: uint32(len(p.Data)), Start: uint32(p.start),
			Mtime: p.Mtime, Ctime: p.Ctime, Seq: p.stamp, Prev: p.prev,
		})
	}
	if len(list) == 0 {
		return
	}
	b := dfs.AppendIntents(nil, list)
	if len(b) > dfs.IntentRoom(r.chunk.lane.layout.FragmentLen(r.length)) {
		return
	}
	r.intents = b
	for _, p := range r.pieces {
		p.hasIntent = p.file.tracked && !p.KillSuid
	}
}

// leave takes a piece out of its chunk, to write it again. If it was acknowledged, the chunk stays
// open for the leader until the piece is committed.
func (p *Piece) leave() {
	if p.acked {
		p.owed = append(p.owed, p.rec.chunk)
		return
	}
	p.rec.chunk.uncommitted--
}

// releaseOwed frees the chunks that had to stay open for a piece.
func (p *Piece) releaseOwed() {
	for _, c := range p.owed {
		c.uncommitted--
	}
	p.owed = nil
}

// Doom makes all pieces fail, also those that are in a record or a Batch: they come too late. It
// reports whether some were not acknowledged.
func (f *File) Doom(err error) (lost bool) {
	a := f.a
	a.mu.Lock()
	defer a.mu.Unlock()
	f.doomLocked(f.next-1, err)
	return slices.ContainsFunc(f.pieces, func(p *Piece) bool { return !p.acked })
}

// doomLocked makes the pieces up to seq fail.
//
// +checklocks:f.a.mu
func (f *File) doomLocked(seq uint64, err error) {
	f.doomed, f.doom, f.mark = max(f.doomed, seq), err, 0
	for _, p := range f.pieces {
		if p.state == queued && p.seq <= seq {
			p.lane.drop(p)
			p.state = doomed
		}
	}
	f.a.failLocked(f)
}

// doomedLocked removes the pieces that have to fail from those that are to be written again.
//
// +checklocks:a.mu
func (a *Appender) doomedLocked(pieces []*Piece) []*Piece {
	var again []*Piece
	files := map[*File]bool{}
	for _, p := range pieces {
		if p.seq > p.file.doomed {
			again = append(again, p)
			continue
		}
		p.state, p.rec = doomed, nil
		p.releaseOwed()
		files[p.file] = true
	}
	for f := range files {
		a.failLocked(f)
	}
	return again
}

// failLocked reports the failure of doomed pieces to their owner, once none of them is in a record or a
// Batch.
//
// +checklocks:a.mu
func (a *Appender) failLocked(f *File) {
	n := 0
	for ; n < len(f.pieces); n++ {
		p := f.pieces[n]
		if n > 0 && p.state == ready && p.seq <= f.doomed { // it has overtaken a doomed piece, so no Batch will take it
			p.rec.chunk.uncommitted--
			p.releaseOwed()
			p.state, p.rec = doomed, nil
		}
		if p.state != doomed {
			break
		}
	}
	if n == 0 || n < len(f.pieces) && f.pieces[n].seq <= f.doomed || f.failing || a.closed {
		return
	}
	f.failing = true
	gone, err := slices.Clone(f.pieces[:n]), f.doom
	a.wg.Go(func() {
		a.finish(f, gone, func() { f.owner.Failed(gone, err) })
		a.mu.Lock()
		f.failing = false
		a.failLocked(f)
		a.mu.Unlock()
	})
}
