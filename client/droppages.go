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
func (k *kernelCache) dropPages(g *pageGuard, within span, patience time.Duration) bool {
	l := k.leases
	ctx, cancel := context.WithTimeout(k.life.ctx, patience)
	defer cancel()
	l.mu.Lock()
	g.drop(within)
	for g.uncover() && ctx.Err() == nil {
		_ = l.waitLocked(ctx)
	}
	l.mu.Unlock()
	for late := dropLate; ; late = min(2*late, dropLateMax) {
		l.mu.Lock()
		held, alone := g.empty()
		entered := g.started
		l.mu.Unlock()
		// The page of a write is locked and empty, or has old bytes.
		others, single := k.dropping(ctx, g.ino, rest(within, held)), k.dropping(ctx, g.ino, alone)
		switch k.awaitDropped(ctx, g, others, entered, late) {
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
func (k *kernelCache) awaitDropped(ctx context.Context, g *pageGuard, dropped <-chan struct{}, entered uint64, grace time.Duration) int {
	l := k.leases
	var late <-chan time.Time
	for {
		l.mu.Lock()
		if late == nil && g.started != entered {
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
func (k *kernelCache) dropping(ctx context.Context, ino dfs.Ino, spans []span) <-chan struct{} {
	done := make(chan struct{})
	if len(spans) == 0 {
		close(done)
		return done
	}
	k.life.wg.Go(func() {
		defer close(done)
		k.dropSpans(ctx, ino, spans)
	})
	return done
}

func (k *kernelCache) dropSpans(ctx context.Context, ino dfs.Ino, spans []span) {
	i := k.invalidator.Load()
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
	if !fs.kernel.present() {
		return
	}
	l := fs.leases
	var drop []*inode
	for _, in := range fs.snapshot() {
		l.mu.Lock()
		covered := l.entry(in.ino) != nil || fs.kernel.keptPages.guarded(in.ino)
		l.mu.Unlock()
		if covered && in.mapped(false) && !(spare && in.sparePages()) {
			in.doubtPages()
			drop = append(drop, in)
		}
	}
	done := make(chan struct{})
	fs.life.wg.Go(func() {
		defer close(done)
		turns := make(chan struct{}, dropMany)
		for _, in := range drop {
			turns <- struct{}{}
			fs.life.wg.Go(func() {
				defer func() { <-turns }()
				if fs.kernel.dropPages(&in.pages, everything, dropDetach) {
					fs.life.wg.Go(in.endDoubt)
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
	in.fs.files.mu.RLock()
	defer in.fs.files.mu.RUnlock()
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
