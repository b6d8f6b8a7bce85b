package client

import (
	"context"
	"errors"
	"time"

	"dfs"
	"dfs/internal/activity"
)

// The kernel keeps bytes of files in pages, and shows them to programs that have mapped a file
// without a request. So the pages go with the lease that covered the read. Before the client
// returns a lease, it makes the kernel drop them, and the kernel sends what programs have stored
// there.

// Bounds of the wait for a lease that covers a read.
const (
	coverMax     = time.Second // then the read goes on without a lease
	coverAsks    = 10          // requests for a shared lease, before the client requests the exclusive one
	coverPause   = time.Millisecond
	coverPauses  = 4 // before a pause is as long as coverPause
	coverQuickly = coverPause / coverPauses
)

// enterPages notes a request of the kernel. leavePages must follow.
func (k *kernelCache) enterPages(g *pageGuard, u *pageUse) {
	l := k.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	g.add(u)
	if u.kind != pageStore {
		l.news.Wake()
	}
}

// enterDirect notes a request that waits for no lease: the one that is there covers it, or none.
func (k *kernelCache) enterDirect(g *pageGuard, u *pageUse) {
	l := k.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.entry(g.ino); n != nil && !n.recalled() && l.valid() {
		u.cover(n, l.round, pageCovered)
		g.uses = append(g.uses, u)
	}
}

// beginWrite is called when a write has got its lease. While it waited, the kernel may have dropped
// the pages that the program wrote to, and read old bytes again. Those are dropped, and reads wait
// until endWrite, which must follow with the result.
func (k *kernelCache) beginWrite(ctx context.Context, g *pageGuard, u *pageUse, n *cachedInode) (readsWait bool) {
	l := k.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if readsWait = g.reading(u); readsWait {
		g.writes++
		l.mu.Unlock()
		waiting := k.life.activity.Wait(ctx, activity.Kernel)
		k.dropPages(g, u.span, coverMax)
		waiting.End()
		l.mu.Lock()
	}
	u.cover(n, l.round, pageCovered)
	return readsWait
}

func (k *kernelCache) endWrite(g *pageGuard, readsWait bool) {
	l := k.leases
	if !readsWait {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	g.writes--
	l.news.Wake()
}

// uncover takes the lease away from a request.
func (k *kernelCache) uncover(u *pageUse) {
	l := k.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	u.uncover()
}

// leavePages is called before the reply to a request. If no lease covers a read any more, the
// kernel drops the pages as soon as it has the reply.
func (k *kernelCache) leavePages(g *pageGuard, u *pageUse) {
	l := k.leases
	l.mu.Lock()
	g.remove(u)
	kept := !u.reads() || k.coversPages(g, u)
	if !kept {
		g.dropped = time.Now()
	}
	var loose loosePages
	if u.got != nil {
		loose = g.loose.read(u.pages(), u.got, !kept)
	}
	l.news.Wake()
	l.mu.Unlock()
	if !kept {
		k.life.wg.Go(func() {
			k.dropSpans(k.life.ctx, g.ino, []span{u.span})
			l.mu.Lock()
			defer l.mu.Unlock()
			g.loose.dropped(loose)
		})
	}
}

// coversPages reports whether the client still has the lease that covers a request.
//
// +checklocks:k.leases.mu
func (k *kernelCache) coversPages(g *pageGuard, u *pageUse) bool {
	l := k.leases
	return u.lease != nil && l.entry(g.ino) == u.lease && l.round == u.round
}

// coverRead waits until a lease covers a read, and then puts the read in that state. After
// coverMax, the read goes on without a lease.
func (fs *FS) coverRead(ctx context.Context, in *inode, u *pageUse, state pageState) (covered bool, err error) {
	l := fs.leases
	asked := 0
	for end := time.Now().Add(coverMax); time.Now().Before(end); {
		l.mu.Lock()
		n := l.entry(in.ino)
		switch {
		case n == nil || n.stripes != nil || !l.valid():
		// A recall that waits for the end of a write has dropped no page yet. The write may wait for the page of this read.
		case n.recalled() && n.parts == nil || in.pages.writes > 0:
			bounded, cancel := context.WithDeadline(ctx, end)
			_ = l.waitLocked(bounded)
			cancel()
			l.mu.Unlock()
			if err := context.Cause(ctx); err != nil {
				return false, err
			}
			continue
		case asked > 0 || n.cached && n.usable():
			u.cover(n, l.round, state)
			l.mu.Unlock()
			return true, nil
		}
		l.mu.Unlock()
		if asked > 0 {
			if err := pauseFor(ctx, min(coverPause, time.Duration(asked)*coverQuickly)); err != nil {
				return false, err
			}
		}
		if asked < coverAsks || fs.cfg.Restrict&dfs.ReadOnly != 0 {
			if _, err := fs.GetAttr(ctx, in.ino); err != nil {
				return false, err
			}
		} else if n, err := fs.acquire(ctx, in, nil); err != nil {
			return false, err
		} else if n != nil {
			l.mu.Lock()
			if covered = in.pages.writes == 0; covered {
				u.cover(n, l.round, state)
			}
			l.mu.Unlock()
			l.unpin(n, nil)
			if covered {
				return true, nil
			}
		}
		asked++
	}
	return false, nil
}

// ReadPages is Read for the kernel, which keeps the bytes in pages until the client makes it drop
// them. With direct, the kernel does not keep them.
func (f *File) ReadPages(ctx context.Context, p []byte, off int64, direct bool) (int, error) {
	// After a read-ahead has failed, the kernel at once asks again for the one page that the program needs. That request
	// gets only a short try, or the program would wait for the timeout twice.
	if last := f.timedOut.Load(); last != nil && time.Since(*last) < secondTry {
		brief, cancel := context.WithTimeout(ctx, secondTry)
		defer cancel()
		return f.readPages(brief, p, off, direct)
	}
	n, err := f.readPages(ctx, p, off, direct)
	if errors.Is(err, context.DeadlineExceeded) {
		now := time.Now()
		f.timedOut.Store(&now)
	}
	return n, err
}

// secondTry is how soon the kernel repeats a read that has timed out, and how long the repetition waits.
const secondTry = time.Second / 2

func (f *File) readPages(ctx context.Context, p []byte, off int64, direct bool) (int, error) {
	in := f.in
	if !in.fs.kernel.present() || in.ino.IsHidden() || off < 0 || off > dfs.FileMax-int64(len(p)) {
		return f.Read(ctx, p, off)
	}
	u := &pageUse{span: span{off, off + int64(len(p))}}
	if direct { // the kernel does keep them if a program has mapped the file, and does not say so
		u.kind = pageDirect
		in.fs.kernel.enterDirect(&in.pages, u)
		defer in.fs.kernel.leavePages(&in.pages, u)
		return f.Read(ctx, p, off)
	}
	in.fs.kernel.enterPages(&in.pages, u)
	defer in.fs.kernel.leavePages(&in.pages, u)
	state := pageCovered
	for try := 1; ; try++ {
		covered, err := in.fs.coverRead(ctx, in, u, state)
		if err != nil {
			return 0, err
		}
		n, err := f.Read(ctx, p, off)
		if err != nil || !covered || try >= readTries || in.fs.kernel.replyToRead(&in.pages, u) {
			if err == nil && off%pageBytes == 0 {
				u.got = p[:n]
			}
			return n, err
		}
		state = pageFirm
	}
}

// readTries is how often a read begins again because its lease was recalled. From the second try
// on, the recall waits for the reply.
const readTries = 4

// replyToRead reports whether a read still has its lease. It keeps the lease until the reply, which
// must follow at once.
func (k *kernelCache) replyToRead(g *pageGuard, u *pageUse) bool {
	l := k.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if !k.coversPages(g, u) {
		u.uncover()
		l.news.Wake() // a recall may wait for this read
		return false
	}
	u.state = pageReplying
	return true
}
