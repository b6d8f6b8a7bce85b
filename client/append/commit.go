package append

import (
	"errors"
	"slices"
	"time"

	"dfs"
	"dfs/internal/wait"
)

// commitLoop commits what is ready, one Batch after the other. There are commitsMax such loops. A
// file is in one Batch at a time.
func (a *Appender) commitLoop() {
	for {
		select {
		case <-a.commit:
		case <-a.ctx.Done():
			return
		}
		for a.ctx.Err() == nil && a.commitNext() {
		}
	}
}

// commitPatience bounds how long a Commit of a crowded appender waits for the one before. That one may wait for a recall.
const commitPatience = 5 * time.Millisecond

// commitNext commits the next Batch, and reports whether there was one.
func (a *Appender) commitNext() bool {
	if a.cfg.Crowded && a.awaitTurn() {
		defer func() { <-a.commitTurn }()
	}
	g := a.collect()
	if g != nil {
		a.conclude(g)
	}
	return g != nil
}

// awaitTurn takes commitTurn, and reports whether it has. It waits for commitPatience at most.
func (a *Appender) awaitTurn() bool {
	select {
	case a.commitTurn <- struct{}{}:
		return true
	default:
	}
	a.mu.Lock()
	idle := len(a.ready) == 0
	a.mu.Unlock()
	if idle { // the other loop has taken the files, and a timer would wake a thread for nothing
		return false
	}
	select {
	case a.commitTurn <- struct{}{}:
		return true
	case <-time.After(commitPatience):
		return false
	}
}

// gathered is a Batch with what it is made of.
type gathered struct {
	batch  *Batch
	files  []*File
	pieces [][]*Piece     // of each file
	chunks []*chunk       // of each of batch.Chunks
	taken  map[*chunk]int // how many pieces are in each
	seals  bool           // some of the chunks are only to be sealed
}

// collect makes the next Batch, nil if nothing is ready.
func (a *Appender) collect() *gathered {
	a.mu.Lock()
	defer a.mu.Unlock()
	g := &gathered{batch: &Batch{Session: a.session, Lazy: true}, taken: map[*chunk]int{}}
	a.pacing.bytes, a.pacing.soon = 0, false
	a.chooseFilesLocked(g)
	if len(a.files) == 0 {
		a.alone = 0
	}
	switch {
	case a.alone == 0:
		a.sealsLocked(g)
	case len(g.files) > 0: // together with seals, it would not be clear what is refused
		a.alone--
	}
	if len(g.files) == 0 && len(g.chunks) == 0 {
		return nil
	}
	if len(a.ready) > 0 {
		a.commit.Wake() // for another loop
	}
	g.listChunks()
	a.pacing.last = time.Now()
	return g
}

// chooseFilesLocked takes ready pieces of as many files as fit in one Commit. A file goes alone if
// the outcome of its last Commit is unknown.
//
// +checklocks:a.mu
func (a *Appender) chooseFilesLocked(g *gathered) {
	room, used, alone := commitPieces, 0, a.alone > 0
	for _, f := range a.ready {
		n, unknown := f.committableLocked(room)
		if room == 0 || used > 0 && (alone || unknown) {
			break
		}
		used++
		f.listed = false
		if n == 0 {
			continue
		}
		alone = alone || unknown
		room -= n
		g.add(f, slices.Clone(f.pieces[:n]))
	}
	a.ready = append([]*File(nil), a.ready[used:]...)
}

// committableLocked counts the file's next pieces that can be committed, up to limit. unknown says that some
// may have been committed already.
//
// +checklocks:f.a.mu
func (f *File) committableLocked(limit int) (n int, unknown bool) {
	for f.paused == 0 && n < len(f.pieces) && n < limit && f.pieces[n].state == ready {
		unknown = unknown || f.pieces[n].outcomeUnknown
		n++
	}
	return n, unknown
}

// add puts the next pieces of a file in the Batch.
//
// +checklocks:f.a.mu
func (g *gathered) add(f *File, pieces []*Piece) {
	fc := fileCommit(f.ino, pieces)
	if f.tracked {
		fc.Seq, fc.Prev = pieces[len(pieces)-1].stamp, pieces[0].prev
	}
	g.files, g.pieces, g.batch.Files = append(g.files, f), append(g.pieces, pieces), append(g.batch.Files, fc)
	for _, p := range pieces {
		p.state = committing
		g.batch.Lazy = g.batch.Lazy && p.acked && len(f.awaited) == 0
		c := p.rec.chunk
		if g.taken[c] == 0 {
			g.chunks = append(g.chunks, c)
		}
		g.taken[c]++
	}
}

// listChunks adds to the Batch how much of each chunk is on disk, and which chunks are finished;
// Appender.mu is held.
func (g *gathered) listChunks() {
	for _, c := range g.chunks {
		committed := c.acked
		if g.taken[c] == 0 {
			committed = c.committed // nothing is new, so the leader need not check which servers are up
		}
		g.batch.Chunks = append(g.batch.Chunks, ChunkCommit{
			Chunk: c.id, Committed: committed, Servers: c.servers,
			Sealed: c.over && len(c.records) == 0 && c.uncommitted == g.taken[c],
		})
	}
}

// sealsLocked adds finished chunks to a Batch. Without files, it does so only after they have
// waited for sealAfter.
//
// +checklocks:a.mu
func (a *Appender) sealsLocked(g *gathered) {
	if len(a.closing) == 0 {
		return
	}
	due := len(g.files) > 0
	now := time.Now()
	for _, c := range a.closing {
		due = due || now.Sub(c.overSince) >= sealAfter
	}
	if !due {
		return
	}
	for _, c := range a.closing {
		if g.taken[c] == 0 && c.uncommitted == 0 && len(c.records) == 0 && !c.sealing && c.session == a.session {
			c.sealing = true
			g.chunks, g.seals = append(g.chunks, c), true
		}
	}
}

// fileCommit returns the part of a Batch for the next pieces of a file.
func fileCommit(ino dfs.Ino, pieces []*Piece) FileCommit {
	fc := FileCommit{Ino: ino, Extents: make([]dfs.Extent, 0, len(pieces))}
	for _, p := range pieces {
		fc.Extents = append(fc.Extents, p.extent())
		if len(p.Was) > 0 {
			fc.Move, fc.Was = true, append(fc.Was, p.Was...)
			continue
		}
		fc.SizeMin = max(fc.SizeMin, uint64(p.Off)+uint64(len(p.Data)))
		fc.KillSuid = fc.KillSuid || p.KillSuid
		if fc.Mtime.Compare(p.Mtime) < 0 {
			fc.Mtime = p.Mtime
		}
		if fc.Ctime.Compare(p.Ctime) < 0 {
			fc.Ctime = p.Ctime
		}
	}
	return fc
}

// extent returns where the piece is. Appender.mu is held, or the piece is in a Batch.
func (p *Piece) extent() dfs.Extent {
	return dfs.Extent{
		Off: uint64(p.Off), Len: uint32(len(p.Data)), Chunk: p.rec.chunk.id,
		Record: p.rec.off, RecordLen: uint32(p.rec.length), Start: uint32(p.start),
	}
}

// conclude sends a Batch and acts on the answer.
func (a *Appender) conclude(g *gathered) {
	start := time.Now()
	res, err := a.cfg.Masters.Commit(a.ctx, g.batch)
	took := time.Since(start)
	var verdict dfs.Errno
	switch {
	case err == nil && !res.Stale:
		a.committed(g, res, took)
	case err == nil:
		a.requeueBatch(g, true, false)
		if err := a.cfg.Masters.Refresh(a.ctx); err != nil && a.ctx.Err() == nil {
			a.cfg.Logger.Warn("cannot get the cluster map", "err", err)
		}
		a.mu.Lock()
		a.stale++
		stale := a.stale
		a.mu.Unlock()
		if stale > 1 {
			wait.For(a.ctx, cool(stale-1))
		}
		a.kick.Wake()
	case errors.Is(err, ErrExpired):
		a.requeueBatch(g, false, true)
		a.kick.Wake()
	case errors.As(err, &verdict):
		a.rejected(g, verdict)
	case a.ctx.Err() != nil:
	default:
		a.cfg.Logger.Error("commit failed, trying again", "err", err)
		a.requeueBatch(g, true, true)
		wait.For(a.ctx, sealAfter)
		a.kick.Wake()
	}
}

// committed reports the commit to the owners, and drops the pieces.
func (a *Appender) committed(g *gathered, res Result, took time.Duration) {
	var sealed []*chunk
	a.mu.Lock()
	a.stats.Commits++
	a.stats.CommitTime += took
	a.stale = 0
	for i, c := range g.chunks {
		c.committed = max(c.committed, g.batch.Chunks[i].Committed)
		if g.batch.Chunks[i].Sealed {
			if k := slices.Index(a.closing, c); k >= 0 {
				a.closing = slices.Delete(a.closing, k, k+1)
			}
			sealed = append(sealed, c)
		}
	}
	for i, pieces := range g.pieces {
		a.stats.Pieces += uint64(len(pieces))
		for _, p := range pieces {
			p.rec.chunk.uncommitted--
			p.releaseOwed()
		}
		g.files[i].mark, g.files[i].marked = g.batch.Files[i].Seq, g.batch.Session
	}
	a.mu.Unlock()
	for i, f := range g.files {
		attr := res.Attr
		if len(g.files) > 1 {
			attr = res.Attrs[f.ino]
		}
		a.finish(f, g.pieces[i], func() {
			if len(g.files) == 1 && attr == nil { // the file has no name, and no session has it open
				f.owner.Failed(g.pieces[i], ErrGone)
				return
			}
			f.owner.Committed(g.pieces[i], g.batch.Files[i].Extents, attr)
		})
	}
	for _, c := range sealed {
		a.wg.Go(func() { a.sendSeal(c) })
	}
}

// requeueBatch queues the pieces of a Batch again that was not carried out. With unknown, it may
// have been. The Batch's chunks get no more records. With stale, the leader has refused one of
// them.
func (a *Appender) requeueBatch(g *gathered, stale, unknown bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if unknown {
		for _, pieces := range g.pieces {
			for _, p := range pieces {
				p.outcomeUnknown = true
			}
		}
	}
	a.requeueBatchLocked(g, stale)
}

// +checklocks:a.mu
func (a *Appender) requeueBatchLocked(g *gathered, stale bool) {
	used := map[*chunk]bool{}
	for _, pieces := range g.pieces {
		for _, p := range pieces {
			used[p.rec.chunk] = true
			p.leave()
		}
	}
	for _, c := range g.chunks {
		c.sealing = false
		if used[c] {
			a.breakLocked(c)
		} else if stale {
			// It was only to be sealed. If the leader refuses that, it would refuse it each time:
			// the chunk is sealed with the session.
			a.closing = slices.DeleteFunc(a.closing, func(o *chunk) bool { return o == c })
		}
	}
	for _, pieces := range slices.Backward(g.pieces) {
		a.requeueLocked(pieces)
	}
	for _, f := range g.files {
		f.changed.Wake()
	}
}

// rejected acts on a verdict against a Batch. One bad file fails the others with it, so each is
// tried again alone. A file that is refused alone is lost.
func (a *Appender) rejected(g *gathered, verdict dfs.Errno) {
	a.cfg.Logger.Error("the masters refused a commit", "files", len(g.files), "errno", verdict.Error())
	a.mu.Lock()
	if len(g.files) != 1 || g.seals {
		a.alone = len(g.files)
		a.requeueBatchLocked(g, true)
		a.mu.Unlock()
		a.kick.Wake()
		return
	}
	for _, p := range g.pieces[0] {
		p.rec.chunk.uncommitted--
		p.releaseOwed()
	}
	for _, c := range g.chunks {
		a.breakLocked(c)
	}
	a.mu.Unlock()
	f := g.files[0]
	a.finish(f, g.pieces[0], func() { f.owner.Failed(g.pieces[0], verdict) })
	a.kick.Wake()
}
