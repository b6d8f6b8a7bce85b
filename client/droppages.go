package client

import (
	"context"
	"slices"
	"time"

	"dfs"
)

// Bounds of dropping pages.
const (
	dropMax     = 5 * time.Second        // a lease is held back for it; the leader ends a session that holds one back for 30 s
	dropDetach  = 500 * time.Millisecond // the same when all leases go, because all programs wait then
	dropAlone   = 2 * time.Millisecond   // for a page that a write may have locked
	dropLate    = 300 * time.Microsecond // after a new request has come, before pages are dropped again; twice as long each time
	dropLateMax = 20 * time.Millisecond
	dropMany    = 4 // files at once
)

// everything is the whole file.
var everything = span{0, forever}

// dropPages makes the kernel drop pages of a file whose lease is about to go. It reports whether
// they are gone.
//
// The kernel waits for locked pages. So dropPages leaves out the pages of reads that wait for a
// lease: these are empty, and get no reply before the lease is gone. If more reads arrive
// meanwhile, it begins again without their pages, and leaves the first attempt to end when it can.
func (fs *FS) dropPages(in *inode, within span, patience time.Duration) bool {
	l := fs.leases
	ctx, cancel := context.WithTimeout(fs.ctx, patience)
	defer cancel()
	l.mu.Lock()
	in.pages.drop(within)
	for in.pages.uncover() && ctx.Err() == nil {
		_ = l.waitLocked(ctx)
	}
	l.mu.Unlock()
	for late := dropLate; ; late = min(2*late, dropLateMax) {
		l.mu.Lock()
		held, alone := in.pages.empty()
		entered := in.pages.started
		l.mu.Unlock()
		// The page of a write is locked and empty, or has old bytes.
		others, single := fs.dropping(ctx, in.ino, rest(within, held)), fs.dropping(ctx, in.ino, alone)
		switch l.awaitDropped(ctx, in, others, entered, late) {
		case dropAgain:
			continue
		case dropFailed:
			return false
		}
		t := time.NewTimer(dropAlone)
		defer t.Stop()
		select {
		case <-single:
		case <-t.C:
		}
		return true
	}
}

// Outcomes of awaitDropped.
const (
	dropDone = iota
	dropAgain
	dropFailed
)

// awaitDropped waits until the pages are dropped, or until the kernel may be waiting for the page
// of a new request.
func (l *leases) awaitDropped(ctx context.Context, in *inode, dropped <-chan struct{}, entered uint64, grace time.Duration) int {
	var late <-chan time.Time
	for {
		l.mu.Lock()
		if late == nil && in.pages.started != entered {
			t := time.NewTimer(grace)
			defer t.Stop()
			late = t.C
		}
		woken := l.news.Next()
		l.mu.Unlock()
		select {
		case <-dropped:
			return dropDone
		case <-late:
			return dropAgain
		case <-ctx.Done():
			return dropFailed
		case <-woken:
		}
	}
}

// dropping begins to drop pages. The channel is closed when they are gone.
func (fs *FS) dropping(ctx context.Context, ino dfs.Ino, spans []span) <-chan struct{} {
	done := make(chan struct{})
	if len(spans) == 0 {
		close(done)
		return done
	}
	fs.wg.Go(func() {
		defer close(done)
		fs.dropSpans(ctx, ino, spans)
	})
	return done
}

func (fs *FS) dropSpans(ctx context.Context, ino dfs.Ino, spans []span) {
	i := fs.invalidator.Load()
	for _, s := range spans {
		if i == nil || ctx.Err() != nil {
			return
		}
		n := s.to - s.from
		if s.to == forever {
			n = -1
		}
		(*i).DropPages(ctx, ino, s.from, n)
	}
}

// dropAllPages makes the kernel drop the pages of all open files, because all leases are about to
// go. It waits for dropDetach at most. The rest goes on in the background. With spare, the
// next leader will lease files again: the pages of those that programs only read stay.
func (fs *FS) dropAllPages(spare bool) {
	if fs.invalidator.Load() == nil {
		return
	}
	l := fs.leases
	var drop []*inode
	for _, in := range fs.snapshot() {
		l.mu.Lock()
		covered := l.inodes[in.ino] != nil || l.keptPages.guarded(in.ino)
		l.mu.Unlock()
		if covered && in.mapped(false) && !(spare && in.sparePages()) {
			in.doubtPages()
			drop = append(drop, in)
		}
	}
	done := make(chan struct{})
	fs.wg.Go(func() {
		defer close(done)
		turns := make(chan struct{}, dropMany)
		for _, in := range drop {
			turns <- struct{}{}
			fs.wg.Go(func() {
				defer func() { <-turns }()
				if fs.dropPages(in, everything, dropDetach) {
					fs.wg.Go(in.endDoubt)
				} else {
					in.dropLate()
				}
			})
		}
		for range dropMany {
			turns <- struct{}{}
		}
	})
	t := time.NewTimer(dropDetach)
	defer t.Stop()
	select {
	case <-done:
	case <-t.C:
	}
}

// mapped reports whether programs may have mapped the file; with toStore, whether they may store in
// a mapping. The kernel does not say so, but a program needs an open file for that.
func (in *inode) mapped(toStore bool) bool {
	in.fs.mu.RLock()
	defer in.fs.mu.RUnlock()
	return in.storers > 0 || !toStore && in.readers > 0
}

// rest returns the parts of a span that are in none of the others.
func rest(within span, spans []span) (out []span) {
	slices.SortFunc(spans, func(a, b span) int { return int(min(max(a.from-b.from, -1), 1)) })
	at := within.from
	for _, s := range spans {
		if to := min(s.from, within.to); to > at {
			out = append(out, span{at, to})
		}
		at = max(at, s.to)
	}
	if at < within.to {
		out = append(out, span{at, within.to})
	}
	return out
}
