package client

import (
	"slices"
	"time"

	"dfs"
	appender "dfs/client/append"
)

// uncommitted is the bytes of one file that programs have written and the leader has not committed.
// Bytes are dirty at first. They are submitted when the appender has them, and at last committed or
// discarded. What programs store in mappings becomes dirty under an exclusive lease only.
//
// inode.mu guards it.
type uncommitted struct {
	dirty dirtyList
	since time.Time // of the oldest byte in dirty

	submitted []*appender.Piece // oldest first
	bytes     int64             // in submitted
	discarded int               // the first pieces of submitted that are discarded and not shown any more
	discards  uint64            // counts how often bytes were discarded

	end      int64    // after the last byte that is shown; 0: none is
	mtime    dfs.Time // of the last write; zero when a program has set the time since
	ctime    dfs.Time // of the last write
	killSuid bool     // a write in dirty takes set-id bits away
	striped  bool     // the last write was under a stripe lease

	base       uint64 // the base version: Attr.Change of the file that the bytes are written over
	submitBase uint64 // Attr.Change before the oldest submitted piece
	truncateAt int64  // a truncation to this size is under way: dirty bytes from here on are not submitted; forever: none is

	stores []stored // in mappings, oldest first

	err          error  // of the last lost write
	errSeq       uint64 // counts lost writes
	reportedFull bool   // a program has got the error that there is no room
}

func newUncommitted() uncommitted {
	return uncommitted{truncateAt: forever}
}

// shown reports whether programs see uncommitted bytes.
func (u *uncommitted) shown() bool { return u.end > 0 }

// isDirty reports whether there are bytes that are not submitted.
func (u *uncommitted) isDirty() bool { return len(u.dirty.segs) > 0 }

// empty reports whether no bytes are left, not even discarded ones that the appender still has.
func (u *uncommitted) empty() bool {
	return !u.isDirty() && len(u.submitted) == 0 && len(u.stores) == 0
}

// before reports whether dirty or submitted bytes lie before size.
func (u *uncommitted) before(size int64) bool {
	return u.isDirty() && u.dirty.segs[0].off < size ||
		slices.ContainsFunc(u.submitted, func(p *appender.Piece) bool { return p.Off < size })
}

// write makes p dirty, as far as alloc returns buffers for it. change is Attr.Change of the file.
func (u *uncommitted) write(p []byte, off int64, change uint64, now func() dfs.Time, alloc func(int) *appender.Buffer) (n int, first bool) {
	first = !u.isDirty()
	n = u.dirty.write(p, off, alloc)
	if n == 0 {
		return 0, false
	}
	if !u.shown() {
		u.base = change
	}
	u.mtime = now()
	u.ctime = u.mtime
	if first {
		u.since = time.Now()
	}
	u.end = max(u.end, off+int64(n))
	return n, first
}

// lay copies bytes into those gaps of p (at off) that they cover, and returns the gaps that are left.
func (u *uncommitted) lay(gaps []gap, p []byte, off int64) []gap {
	for i := u.dirty.after(off); i < len(u.dirty.segs) && u.dirty.segs[i].off < off+int64(len(p)); i++ {
		gaps = lay(gaps, p, off, u.dirty.segs[i].bytes(), u.dirty.segs[i].off)
	}
	for i := len(u.submitted) - 1; i >= u.discarded && len(gaps) > 0; i-- {
		gaps = lay(gaps, p, off, u.submitted[i].Data, u.submitted[i].Off)
	}
	return gaps
}

// spans appends where the bytes overlap a span.
func (u *uncommitted) spans(list []span, s span) []span {
	for i := u.dirty.after(s.from); i < len(u.dirty.segs) && u.dirty.segs[i].off < s.to; i++ {
		list = append(list, span{u.dirty.segs[i].off, u.dirty.segs[i].end()})
	}
	for _, p := range u.submitted[u.discarded:] {
		if piece := (span{p.Off, p.Off + int64(len(p.Data))}); piece.overlaps(s) {
			list = append(list, piece)
		}
	}
	return list
}

// overlay adds size and times of the bytes to committed attributes.
func (u *uncommitted) overlay(attr *dfs.Attr) {
	if !u.shown() {
		return
	}
	attr.Size = max(attr.Size, uint64(u.end))
	// Not exact where bytes are overwritten; never 0, for which archivers would
	// take the file for one great hole.
	pages := (attr.Size + dfs.PageBytes - 1) &^ (dfs.PageBytes - 1)
	attr.Alloc = max(attr.Alloc, min(attr.Alloc+uint64(u.dirty.bytes+u.bytes), pages))
	if u.mtime != (dfs.Time{}) {
		attr.Mtime = u.mtime
	}
	if attr.Ctime.Compare(u.ctime) < 0 {
		attr.Ctime = u.ctime
	}
}

// submit makes those dirty segments submitted that which picks by index, and returns them as pieces.
func (u *uncommitted) submit(attr *dfs.Attr, which func(i int) bool) (pieces []*appender.Piece) {
	keep := u.dirty.segs[:0]
	for i := range u.dirty.segs {
		s := u.dirty.segs[i]
		if !which(i) || s.off >= u.truncateAt {
			keep = append(keep, s)
			continue
		}
		pieces = append(pieces, &appender.Piece{
			Off: s.off, Data: s.bytes(), Buffer: s.buf, Layout: attr.Layout, Area: attr.Area, Mtime: u.mtime, Ctime: u.ctime, KillSuid: u.killSuid,
		})
		noteSubmitted(pieces[len(pieces)-1])
		u.dirty.bytes -= int64(s.n)
		u.bytes += int64(s.n)
	}
	clear(u.dirty.segs[len(keep):])
	u.dirty.segs = keep
	if len(keep) == 0 {
		u.dirty.segs, u.killSuid = nil, false
	}
	if len(u.submitted) == 0 {
		u.submitBase = attr.Change
	}
	u.submitted = append(u.submitted, pieces...)
	return pieces
}

// forget forgets the oldest submitted pieces: they are committed, or have failed.
func (u *uncommitted) forget(pieces []*appender.Piece) {
	u.submitted = u.submitted[len(pieces):]
	u.discarded = max(0, u.discarded-len(pieces))
	for _, p := range pieces {
		u.bytes -= int64(len(p.Data))
		p.Buffer.Entry.Withdraw()
	}
	if len(u.submitted) == 0 {
		u.submitted = nil
	}
	if len(u.submitted) == u.discarded {
		u.end = u.dirty.end()
	}
}

// truncate discards the dirty bytes from size on. Nothing is submitted.
func (u *uncommitted) truncate(size int64) {
	u.dirty.cut(size)
	u.end = u.dirty.end()
}

// discardDirty discards the bytes that are not submitted.
func (u *uncommitted) discardDirty() {
	u.dirty.cut(0)
	if len(u.submitted) == 0 {
		u.end = 0
	}
}

// discard discards all bytes. The appender still has the submitted ones, but reads no longer
// see them. It reports whether some were not submitted.
func (u *uncommitted) discard() (dirty bool) {
	dirty = u.isDirty()
	u.dirty.cut(0)
	for _, p := range u.submitted {
		p.Buffer.Entry.Withdraw()
	}
	u.discards++
	u.end, u.discarded = 0, len(u.submitted)
	return dirty
}

// lost notes a lost write: the next fsync or close reports err.
func (u *uncommitted) lost(err error) {
	u.err = err
	u.errSeq++
}
