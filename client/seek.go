package client

import (
	"cmp"
	"context"
	"slices"

	"dfs"
	"dfs/client/internal/data"
)

// SeekData is lseek(2) with SEEK_DATA: it returns where written bytes begin, from off on. ENXIO:
// there are none.
func (f *File) SeekData(ctx context.Context, off int64) (int64, error) {
	at, size, err := f.in.seek(ctx, off, (*inode).seekDataLocked)
	if err == nil && at >= size {
		return -1, dfs.ENXIO
	}
	return at, err
}

// SeekHole is lseek(2) with SEEK_HOLE: it returns where a hole begins, from off on. The end of the
// file is one.
func (f *File) SeekHole(ctx context.Context, off int64) (int64, error) {
	at, size, err := f.in.seek(ctx, off, (*inode).seekHoleLocked)
	return min(at, size), err
}

// seek calls look from off on, and requests the extents that it lacks, until it has found its offset.
func (in *inode) seek(ctx context.Context, off int64, look func(*inode, *data.Requested, int64) (at int64, found bool)) (at, size int64, err error) {
	if off < 0 {
		return 0, 0, dfs.ENXIO
	}
	if err := in.flushStores(ctx); err != nil {
		return 0, 0, err
	}
	var own data.Requested
	for at, certain := off, false; ; {
		if !certain {
			if _, err := in.fs.GetAttr(ctx, in.ino); err != nil {
				return 0, 0, err // the extents must be current
			}
		}
		found := false
		in.mu.Lock()
		if size, certain = in.size(), in.certain(); certain && off < size {
			at, found = look(in, &own, at)
		}
		in.mu.Unlock()
		switch {
		case !certain:
			continue
		case off >= size:
			return 0, 0, dfs.ENXIO
		case found:
			return at, size, nil
		}
		own = data.Requested{}
		if err := in.load(ctx, at, &own); err != nil {
			return 0, 0, err
		}
	}
}

// seekDataLocked returns the first written byte from at on, or the size. Without found, extents are missing there.
//
// +checklocks:in.mu
func (in *inode) seekDataLocked(own *data.Requested, at int64) (_ int64, found bool) {
	data := max(at, in.data.FirstFrom(at, in.size()))
	end := min(data, int64(in.attr.Size))
	if at >= end || in.attr.Alloc == 0 {
		return data, true
	}
	if in.attr.Alloc == in.attr.Size {
		return at, true
	}
	at = in.walkLocked(own, at, end, func(dfs.Extent) bool { found = true; return false })
	if at == end {
		return data, true
	}
	return at, found
}

// seekHoleLocked returns the first byte from at on that is not written. Without found, extents are missing there.
//
// +checklocks:in.mu
func (in *inode) seekHoleLocked(own *data.Requested, at int64) (_ int64, found bool) {
	size := int64(in.attr.Size)
	if in.attr.Alloc == in.attr.Size {
		at = max(at, size)
	}
	uncommitted := in.data.Spans(nil, data.Span{From: at, To: data.Forever})
	slices.SortFunc(uncommitted, func(a, b data.Span) int { return cmp.Compare(a.From, b.From) })
	for {
		for ; len(uncommitted) > 0 && uncommitted[0].From <= at; uncommitted = uncommitted[1:] {
			at = max(at, uncommitted[0].To)
		}
		if at >= size || in.attr.Alloc == 0 {
			return at, true
		}
		start, from := at, at
		if full := in.extents.Full; full.From <= at && at <= full.To {
			from, at = full.From, full.To
		}
		end := at
		known := in.walkLocked(own, at, size, func(e dfs.Extent) bool {
			follows := int64(e.Off) == end
			if follows {
				end = int64(e.End())
			}
			return follows
		})
		if end == start {
			return at, known > at
		}
		at, in.extents.Full = end, data.Span{From: from, To: end}
	}
}
