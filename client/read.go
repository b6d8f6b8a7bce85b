package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"dfs"
	"dfs/client/fetch"
	"dfs/client/internal/ahead"
	"dfs/client/internal/data"
)

// Bounds of reading.
const (
	readRestarts = 3         // a read goes in parts when the file has changed so often while the client requested its extents
	readExtents  = 64 << 10  // a read goes in parts when it has requested so many
	streamBytes  = 128 << 10 // from this size on, only the kernel keeps the bytes of a read
	serverPause  = 100 * time.Millisecond
)

// Read reads up to len(p) bytes at off. A shorter result means the end of the file: there is no
// io.EOF.
func (f *File) Read(ctx context.Context, p []byte, off int64) (int, error) {
	account := f.in.fs.life.Rates.Own()
	if err := account.BeginRead(ctx, len(p)); err != nil {
		return 0, err
	}
	defer account.EndRead(len(p))
	return f.readNow(ctx, p, off)
}

// readNow is Read for a caller that has waited for the rate limits.
func (f *File) readNow(ctx context.Context, p []byte, off int64) (int, error) {
	switch {
	case f.flags&flagAccess == flagWrite:
		return 0, dfs.EBADF
	case off < 0:
		return 0, dfs.EINVAL
	case off > dfs.FileMax-int64(len(p)):
		return 0, nil
	}
	in := f.in
	for {
		attr, err := in.fs.GetAttr(ctx, in.ino)
		if err != nil {
			return 0, err // the extents must be current
		}
		if in.ino.InSnapshot() && f.version != 0 && attr.Change != f.version {
			return 0, dfs.ESTALE // another snapshot has the slot of the removed one
		}
		f.readAhead(off, len(p), attr.Size) // first, or it would fetch what later reads have got meanwhile
		n, err := in.read(ctx, p, off, viewNow)
		if errors.Is(err, errUncertain) {
			continue
		}
		if err == nil {
			err = f.checkOwnLocks()
		}
		if err != nil {
			return 0, err
		}
		f.accessed(&attr)
		return n, nil
	}
}

// view is which bytes of a file are read.
type view int

const (
	viewNow     view = iota // what programs should see: errUncertain if another client may have changed the file
	viewShown               // what programs of this client have seen: another client may have changed it since
	viewWritten             // viewNow without stores in mappings
)

// read reads by the cached extents, and requests them again if their chunks are gone.
func (in *inode) read(ctx context.Context, p []byte, off int64, v view) (done int, err error) {
	for more := true; more && err == nil; {
		err = fetch.Follow(ctx, func(doubts bool) (err error) {
			var n int
			n, more, err = in.readOnce(ctx, p[done:], off+int64(done), v, doubts)
			done += n
			return err
		}, in.forgetExtents)
	}
	if errors.Is(err, fetch.ErrGone) {
		in.fs.cfg.Logger.Error("no chunk server has bytes of a file: see 'dfs status'", "inode", uint64(in.ino), "offset", off, "err", err)
		err = fmt.Errorf("inode %d at %d: %w", in.ino, off, err)
	}
	if err != nil {
		return 0, err
	}
	return done, nil
}

func (in *inode) forgetExtents() {
	in.fs.leases.DropExtents(in.ino)
	in.fs.old.Drop(in.ino)
	in.invalidate()
}

// errUncertain says that uncommitted bytes may come too late: another client may have changed the
// file since. GetAttr waits until that is decided.
var errUncertain = errors.New("another client may have changed the file since")

// readOnce fills p: stores in mappings over dirty bytes, over submitted ones, over extents, over
// zeros. All bytes are of one moment. more says that it has filled only a part, because the extents of p are too many
// for that, or change too fast. doubts is that of fetch.Part.
func (in *inode) readOnce(ctx context.Context, p []byte, off int64, v view, doubts bool) (n int, more bool, err error) {
	var own data.Requested
	for began, first := time.Now(), true; ; first = false {
		in.mu.Lock()
		n, parts, missing := in.planLocked(p, off, &own)
		if missing > off && (own.Restarts >= readRestarts || len(own.List) >= readExtents) {
			p, more = p[:missing-off], true
			n, parts, missing = in.planLocked(p, off, &own)
		}
		if first && v == viewNow && len(parts) >= scatteredParts && in.extents.Expire(data.Span{From: off, To: off + int64(n)}, began.Add(-scatteredAge)) {
			n, parts, missing = in.planLocked(p, off, &own)
		}
		certain, losses := in.certain() || v == viewShown, in.data.Discards
		var over []data.Stored
		if v != viewWritten {
			over = in.data.Stores
		}
		in.mu.Unlock()
		if !certain {
			return 0, false, errUncertain
		}
		if missing >= 0 {
			if own.Restarts > readRestarts && time.Since(began) > in.fs.cfg.OpTimeout {
				return 0, false, fmt.Errorf("inode %d changes faster than the leader lists its extents: %w", in.ino, context.DeadlineExceeded)
			}
			if err := in.load(ctx, missing, &own); err != nil {
				return 0, false, err
			}
			continue
		}
		for i := range parts {
			parts[i].Doubts, parts[i].Kept = doubts, n >= streamBytes && !parts[i].Packed && in.fs.kernel.Present()
		}
		done := func() {}
		if len(parts) > 0 && parts[0].Packed {
			done = in.fs.ahead.HoldTurn(in.ino)
		}
		err := in.fs.fetcher.Fill(ctx, parts)
		if done(); err != nil {
			return 0, false, err
		}
		// The fetch may have taken long. Writes that were lost since are not shown.
		in.mu.Lock()
		lost := in.data.Discards != losses && v != viewShown
		in.mu.Unlock()
		if lost {
			return 0, false, errUncertain
		}
		for i := range over {
			over[i].Lay(p[:n], off)
		}
		return n, more, nil
	}
}

// planLocked copies the uncommitted bytes. It returns the parts of p to fetch, or the first offset whose extent is
// missing. missing is negative if there is none.
//
// +checklocks:in.mu
func (in *inode) planLocked(p []byte, off int64, own *data.Requested) (n int, parts []fetch.Part, missing int64) {
	if size := in.size(); off >= size {
		return 0, nil, -1
	} else if int64(len(p)) > size-off {
		p = p[:size-off]
	}
	var first [1]data.Gap
	first[0] = data.Gap{From: 0, To: len(p)}
	gaps := first[:]
	gaps = in.data.Lay(gaps, p, off)
	packed := in.attr.Size <= ahead.PackedBytes
	for _, g := range gaps {
		// Behind the committed size there are only holes.
		at, to := g.From, min(off+int64(g.To), int64(in.attr.Size))
		end := in.walkLocked(own, off+int64(g.From), to, func(e dfs.Extent) bool {
			lo := int(int64(e.Off) - off)
			clear(p[at:lo])
			at = lo + int(e.Len)
			parts = append(parts, fetch.Part{Extent: dfs.FileExtent{Ino: in.ino, Extent: e}, Dst: p[lo:at], Packed: packed})
			return true
		})
		if end < to {
			return 0, nil, end
		}
		clear(p[at:g.To])
	}
	return len(p), parts, -1
}
