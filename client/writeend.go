package client

import (
	"context"
	"io"

	"dfs"
	"dfs/client/internal/data"
	"dfs/client/internal/lease"
	"dfs/internal/receipt"
)

// append is write at the end of the file. off is where the kernel takes that to be.
func (f *File) append(ctx context.Context, held *lease.Entry, p []byte, off int64, w WriteOptions) (n int, kill bool, err error) {
	in := f.in
	in.mu.Lock()
	end, losses, r := in.size(), in.data.ErrSeq, receipt.Of(ctx)
	in.mu.Unlock()
	if err := f.checkHead(&w, len(p), losses); err != nil {
		return 0, false, err
	}
	r.Append(in.ino, end)
	defer r.Become(receipt.Done)
	n, kill, err = f.write(ctx, held, p, end, w.KillSuid)
	if n == 0 {
		return 0, kill, err
	}
	// If another client has written since, the end of the file no longer has the later parts.
	if w.Overtaken > 0 && f.appended == end {
		r.Become(receipt.Unknown)
		if err := f.moveAhead(ctx, held, p[:n], data.Span{From: end - w.Overtaken, To: end}); err != nil {
			return 0, kill, err
		}
	}
	if f.appended = end + int64(n); off != end {
		in.fs.kernel.Disown(in.ino)
		in.strayed.Store(true)
		if !w.Direct && in.fs.kernel.Present() && in.mapped(false) {
			in.fs.kernel.DropStray(&in.pages, data.Span{From: off, To: off + int64(n)})
			in.fs.kernel.DropRead(&in.pages, data.Span{From: end, To: f.appended}) // they have zeros in its place
		}
	}
	return n, kill, err
}

// checkHead refuses the rest of an append whose head is lost. The program then sees a short write, so its next try fails too.
// Otherwise half a record would follow those of other clients. losses is data.File.ErrSeq, and n the length of this part.
func (f *File) checkHead(w *WriteOptions, n int, losses uint64) error {
	again := f.beheaded
	f.beheaded = f.headed && losses != f.headLosses && !w.Begins && (w.Length == nil || w.Length() != int64(n))
	if f.headed, f.headLosses = w.GoesOn != nil, losses; f.beheaded || again {
		return dfs.EIO
	}
	return nil
}

// moveAhead puts p, which was just appended behind later, in front of it.
func (f *File) moveAhead(ctx context.Context, held *lease.Entry, p []byte, later data.Span) error {
	buf := make([]byte, min(later.To-later.From, dfs.RecordBytes))
	for to := later.To; to > later.From; to -= int64(len(buf)) {
		buf = buf[:min(int64(len(buf)), to-later.From)]
		from := to - int64(len(buf))
		if n, err := f.in.read(ctx, buf, from, viewWritten); err != nil {
			return err
		} else if n < len(buf) {
			return io.ErrUnexpectedEOF
		}
		if _, _, err := f.write(ctx, held, buf, from+int64(len(p)), false); err != nil {
			return err
		}
	}
	_, _, err := f.write(ctx, held, p, later.From, false)
	return err
}

// kernelWrite is the context of a write by package fuse.
type kernelWrite interface{ LeastSize(ino dfs.Ino) int64 }

// dropFalseHole comes before a write at off. The kernel has cleared its pages from its end of the file up to there, though
// another client may have written those bytes.
func (f *File) dropFalseHole(ctx context.Context, off int64) {
	if w, is := ctx.(kernelWrite); is {
		if from := w.LeastSize(f.in.ino); from < off && from < f.KnownSize() {
			f.in.fs.kernel.DropRead(&f.in.pages, data.Span{From: from, To: off})
		}
	}
}
