package folder

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"
	"syscall"

	"dfs"
	"dfs/client"
	"dfs/client/fetch"
	"dfs/mirror/tree"
)

// BlockBytes is the most that Write reads of a content at once. No read crosses a multiple of it.
const BlockBytes = dfs.RecordBytes

// SparseContent is for a source that cannot always tell where its holes are.
type SparseContent interface {
	// Sparse reports whether pages of zeros are to become holes.
	Sparse() bool
}

// patch gives a file the bytes and holes of a record.
type patch struct {
	w *writer
	f *client.File
	r *tree.Record

	former *client.File // see openReplaced

	old     int64 // the size of what the file had before
	size    int64
	hole    int64 // where the next hole of the file begins
	compare bool
	dry     bool // fail with errDiffers in place of a change

	changed  bool
	replaced int64
}

var errDiffers = errors.New("the bytes differ")

// unwritten reports whether a file is that of a record of Options.Shares, and has had no write since.
func (w *writer) unwritten(ctx context.Context, a *dfs.Attr, r *tree.Record) bool {
	if w.Shares == 0 || a.Ino != dfs.Ino(r.ID) {
		return false
	}
	then, err := w.fs.GetAttr(ctx, a.Ino.In(w.Shares.Slot()))
	return err == nil && then.Written == a.Written && then.Size == a.Size
}

func (w *writer) rewrite(ctx context.Context, a *dfs.Attr, r *tree.Record) (changed bool, err error) {
	if w.unwritten(ctx, a, r) {
		return false, nil
	}
	if err := w.unprotect(ctx, a); err != nil {
		return false, err
	}
	f, err := w.fs.Open(ctx, root, a.Ino, uint32(os.O_RDWR|syscall.O_NOATIME))
	if err != nil {
		return false, err
	}
	defer f.Release()
	p := patch{w: w, f: f, r: r, old: int64(a.Size), compare: w.Compare}
	if err = p.apply(ctx); p.changed {
		w.stats.Written.Files++
	}
	if p.replaced > 0 {
		w.stats.Replaced.Files++
		w.stats.Replaced.Bytes += p.replaced
	}
	return p.changed, err
}

// sameContent compares an inode with a record of its type.
func (w *writer) sameContent(ctx context.Context, a *dfs.Attr, r *tree.Record) (bool, error) {
	switch {
	case a.Type() == dfs.TypeLink:
		target, err := w.fs.Readlink(ctx, a.Ino)
		return err == nil && target == r.Target, err
	case !a.IsFile():
		return a.Rdev == r.Rdev, nil
	case a.Size != uint64(r.Size):
		return false, nil
	case w.unwritten(ctx, a, r):
		return true, nil
	}
	f, err := w.fs.Open(ctx, root, a.Ino, syscall.O_NOATIME)
	if err != nil {
		return false, err
	}
	defer f.Release()
	if err = (&patch{w: w, f: f, r: r, old: r.Size, compare: true, dry: true}).apply(ctx); errors.Is(err, errDiffers) {
		return false, nil
	}
	return err == nil, err
}

func (p *patch) apply(ctx context.Context) error {
	if p.size = p.old; p.old > p.r.Size {
		p.replaced, p.old = p.old-p.r.Size, p.r.Size
		if err := p.truncate(ctx); err != nil {
			return err
		}
	}
	from, changed := p.w.resumeOffset(), p.r.Changed
	if !p.r.InBase {
		changed = []tree.Range{{End: p.r.Size}}
	}
	for _, hole := range without(changed, p.r.Data) { // first, because each one waits for all earlier writes
		if err := p.punch(ctx, max(hole.Off, from), min(hole.End, p.old)); err != nil {
			return err
		}
	}
	if p.w.Shrink {
		return nil
	}
	if p.former = p.openReplaced(ctx); p.former != nil {
		defer p.former.Release()
	}
	for _, data := range without(p.r.Data, p.shareReplaced(ctx, from)) {
		for off := p.share(ctx, max(data.Off, from), data.End); off < data.End; {
			n := min(data.End-off, BlockBytes-off%BlockBytes)
			err := p.copy(ctx, off, int(n))
			if off += n; err == nil && !p.dry && off < p.r.Size {
				err = p.w.syncIfDue(ctx, off)
			}
			if err != nil {
				return err
			}
		}
	}
	if p.size < p.r.Size {
		return p.truncate(ctx)
	}
	return nil
}

// share takes a range from Options.Shares as far as it can, and returns where the rest begins. A copy of that meets any true fault.
func (p *patch) share(ctx context.Context, off, end int64) int64 {
	if p.w.Shares == 0 || p.dry {
		return off
	}
	old, err := p.w.fs.Open(ctx, root, dfs.Ino(p.r.ID).In(p.w.Shares.Slot()), uint32(os.O_RDONLY))
	if err != nil {
		return off
	}
	defer old.Release()
	rest := shareRange(ctx, old, p.f, off, end)
	if rest > off {
		p.size, p.changed = max(p.size, rest), true
	}
	return rest
}

func shareRange(ctx context.Context, from, to *client.File, off, end int64) int64 {
	for off < end {
		n, err := from.CopyRange(ctx, off, to, off, end-off)
		if err != nil || n == 0 {
			break
		}
		off += n
	}
	return off
}

// without returns the parts of some ranges that others do not cover.
func without(all, others []tree.Range) (rest []tree.Range) {
	for _, r := range all {
		for len(others) > 0 && others[0].Off < r.End {
			if others[0].Off > r.Off {
				rest = append(rest, tree.Range{Off: r.Off, End: others[0].Off})
			}
			if r.Off = max(r.Off, others[0].End); r.Off > r.End {
				break
			}
			others = others[1:]
		}
		if r.Off < r.End {
			rest = append(rest, r)
		}
	}
	return rest
}

func (p *patch) truncate(ctx context.Context) error {
	p.size, p.changed = p.r.Size, true
	_, err := p.f.SetAttr(ctx, root, client.SetAttr{Size: new(uint64(p.size)), Handle: true})
	return err
}

func (p *patch) punch(ctx context.Context, off, end int64) error {
	if off >= end {
		return nil
	}
	off, err := p.f.SeekData(ctx, off)
	switch {
	case errors.Is(err, dfs.ENXIO), err == nil && off >= end:
		return nil
	case err != nil:
		return err
	case p.dry:
		return errDiffers
	}
	p.changed, p.replaced = true, p.replaced+end-off
	return p.f.Fallocate(ctx, dfs.FallocPunchHole|dfs.FallocKeepSize, off, end-off)
}

func (p *patch) copy(ctx context.Context, off int64, n int) error {
	w := p.w
	w.theirs = slices.Grow(w.theirs[:0], n)[:n]
	if err := p.readTheirs(ctx, w.theirs, off); err != nil {
		return err
	}
	has, err := p.readOurs(fetch.Hasty(ctx), off, n)
	if errors.Is(err, dfs.EIO) { // the cluster has lost them, and the source has not
		has, err = 0, nil
	}
	from := 0 // of the pages that differ
	for i := 0; i < has && err == nil; i += dfs.PageBytes {
		if end := min(i+dfs.PageBytes, n); end <= has && bytes.Equal(w.ours[i:end], w.theirs[i:end]) {
			from, err = end, p.write(ctx, w.theirs[from:i], off+int64(from))
		}
	}
	if err != nil {
		return err
	}
	return p.write(ctx, w.theirs[from:], off+int64(from))
}

// readOurs returns how many bytes of the file it has read for a comparison.
func (p *patch) readOurs(ctx context.Context, off int64, n int) (has int, err error) {
	w := p.w
	w.ours = slices.Grow(w.ours[:0], n)[:n]
	if content, is := p.r.Content.(SparseContent); is && content.Sparse() {
		if off < p.old {
			has, err = p.f.Read(ctx, w.ours, off)
		}
		clear(w.ours[has:])
		return n, err
	}
	if !p.compare || off >= p.old {
		return 0, nil
	}
	if off >= p.hole { // zeros are not the same as a hole
		if p.hole, err = p.f.SeekHole(ctx, off); err != nil {
			return 0, err
		}
	}
	return p.f.Read(ctx, w.ours[:min(int64(n), p.hole-off)], off)
}

func (p *patch) write(ctx context.Context, b []byte, off int64) error {
	for len(b) > 0 { // a write is short at a quota, and the next one has the error
		if p.dry {
			return errDiffers
		}
		n, err := p.f.Write(ctx, b, off)
		if err != nil {
			return err
		}
		p.w.stats.Written.Bytes += int64(n)
		p.replaced += max(0, min(int64(n), p.old-off))
		b, off = b[n:], off+int64(n)
		p.size, p.changed = max(p.size, off), true
	}
	return ctx.Err()
}
