package client

import (
	"cmp"
	"context"
	"slices"

	"dfs"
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
func (in *inode) seek(ctx context.Context, off int64, look func(*inode, *requested, int64) (at int64, found bool)) (at, size int64, err error) {
	if off < 0 {
		return 0, 0, dfs.ENXIO
	}
	if err := in.flushStores(ctx); err != nil {
		return 0, 0, err
	}
	var own requested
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
		own = requested{}
		if err := in.load(ctx, at, &own); err != nil {
			return 0, 0, err
		}
	}
}

// seekDataLocked returns the first written byte from at on, or the size. Without found, extents are missing there.
//
// +checklocks:in.mu
func (in *inode) seekDataLocked(own *requested, at int64) (_ int64, found bool) {
	data := max(at, in.data.firstFrom(at, in.size()))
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
func (in *inode) seekHoleLocked(own *requested, at int64) (_ int64, found bool) {
	size := int64(in.attr.Size)
	if in.attr.Alloc == in.attr.Size {
		at = max(at, size)
	}
	uncommitted := in.data.spans(nil, span{at, forever})
	slices.SortFunc(uncommitted, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	for {
		for ; len(uncommitted) > 0 && uncommitted[0].from <= at; uncommitted = uncommitted[1:] {
			at = max(at, uncommitted[0].to)
		}
		if at >= size || in.attr.Alloc == 0 {
			return at, true
		}
		start, from := at, at
		if full := in.extents.full; full.from <= at && at <= full.to {
			from, at = full.from, full.to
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
		at, in.extents.full = end, span{from, end}
	}
}

// firstFrom returns where the first bytes begin that end behind off; limit at most.
func (u *uncommitted) firstFrom(off, limit int64) int64 {
	if i := u.dirty.after(off); i < len(u.dirty.segs) {
		limit = min(limit, u.dirty.segs[i].off)
	}
	for _, p := range u.submitted[u.discarded:] {
		if p.Off+int64(len(p.Data)) > off {
			limit = min(limit, p.Off)
		}
	}
	return limit
}
