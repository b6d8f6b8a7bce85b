package client

import (
	"context"
	"errors"
	"syscall"
	"time"

	"dfs"
	"dfs/client/internal/data"
	"dfs/client/internal/kernel"
	"dfs/internal/wait"
)

// How a read asks for a lease.
const (
	coverAsks    = 10 // requests for a shared lease, before the client requests the exclusive one
	coverPause   = time.Millisecond
	coverPauses  = 4 // before a pause is as long as coverPause
	coverQuickly = coverPause / coverPauses
)

// coverRead waits until a lease covers a read, and then puts the read in that state. After
// kernel.CoverMax, the read goes on without a lease.
func (fs *FS) coverRead(ctx context.Context, in *inode, u *kernel.PageUse, state kernel.PageState) (covered bool, err error) {
	l := fs.leases
	asked := 0
	for end := time.Now().Add(kernel.CoverMax); time.Now().Before(end); {
		var queues, waited bool
		l.With(func() {
			n := l.Entry(in.ino)
			switch {
			case !l.Valid() || n != nil && n.Ranges != nil:
			case n == nil && l.Acquiring[in.ino] == 0: // else the turn that is on its way serves this read too
				if queues = asked < coverAsks; queues {
					l.Acquiring[in.ino]++
				}
			// A recall that waits for the end of a write has dropped no page yet. The write may wait for the page of this read.
			case n == nil || n.Recalled() && n.Parts == nil || in.pages.Writes > 0:
				bounded, cancel := context.WithDeadline(ctx, end)
				_ = l.WaitLocked(bounded)
				cancel()
				waited = true
			case asked > 0 || n.Cached && n.Usable():
				u.Cover(n, l.Round, state)
				covered = true
			}
		})
		if covered {
			return true, nil
		}
		if waited {
			if err := context.Cause(ctx); err != nil {
				return false, err
			}
			continue
		}
		if asked > 0 && !queues {
			if err := wait.Pause(ctx, min(coverPause, time.Duration(asked)*coverQuickly)); err != nil {
				return false, err
			}
		}
		if queues {
			if err := fs.awaitReadTurn(ctx, in.ino); err != nil {
				return false, err
			}
		} else if asked < coverAsks || fs.cfg.Restrict&dfs.ReadOnly != 0 {
			if _, err := fs.GetAttr(ctx, in.ino); err != nil {
				return false, err
			}
		} else if n, err := fs.acquire(ctx, in, nil); err != nil {
			return false, err
		} else if n != nil {
			l.With(func() {
				if covered = in.pages.Writes == 0; covered {
					u.Cover(n, l.Round, state)
				}
			})
			l.Unpin(n, nil)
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
	if !in.fs.kernel.Present() || in.ino.IsHidden() || off < 0 || off > dfs.FileMax-int64(len(p)) {
		return f.Read(ctx, p, off)
	}
	u := &kernel.PageUse{Span: data.Span{From: off, To: off + int64(len(p))}}
	if direct { // the kernel does keep them if a program has mapped the file, and does not say so
		u.Kind = kernel.PageDirect
		in.fs.kernel.EnterDirect(&in.pages, u)
		defer in.fs.kernel.LeavePages(&in.pages, u)
		return f.Read(ctx, p, off)
	}
	in.fs.kernel.EnterPages(&in.pages, u)
	defer in.fs.kernel.LeavePages(&in.pages, u)
	account := in.fs.life.Rates.Own()
	// No lease covers the read while it waits, so a recall leaves its pages out.
	if err := account.BeginRead(ctx, len(p)); err == nil {
		defer account.EndRead(len(p))
	} else if !errors.Is(err, dfs.EINTR) { // a mapping would get SIGBUS, and other programs may need these pages
		return 0, err
	}
	state := kernel.PageCovered
	for try := 1; ; try++ {
		covered, err := in.fs.coverRead(ctx, in, u, state)
		if err != nil {
			return 0, err
		}
		done := in.fs.ahead.ReadInTurn(in.ino)
		n, err := f.readNow(ctx, p, off)
		if done(); err != nil || !covered || try >= readTries || in.fs.kernel.ReplyToRead(&in.pages, u) {
			if r, is := ctx.(kernelRead); is && err == nil && n < len(p) && !r.TakesEnd(in.ino, off+int64(n), f.KnownSize(), off, off+int64(len(p))) {
				u.Refused = true
				return 0, dfs.Errno(syscall.EINTR)
			}
			if err == nil && off%data.PageBytes == 0 {
				u.Got = p[:n]
			}
			return n, err
		}
		state = kernel.PageFirm
	}
}

// kernelRead is the context of a read by package fuse.
type kernelRead interface {
	// TakesEnd reports false if the kernel might show zeros behind the end of a file that another client has truncated.
	TakesEnd(ino dfs.Ino, end, size, askedFrom, askedTo int64) bool
}

// readTries is how often a read begins again because its lease was recalled. From the second try
// on, the recall waits for the reply.
const readTries = 4
