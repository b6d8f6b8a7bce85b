package client

import (
	"context"
	"slices"
)

// loosePages has the bytes of the pages that the kernel has got without a lease, by offset, until it has dropped them.
// A program may store in such a page meanwhile, and another client may change the file. The rest of the page is old then,
// and must not be written. leases.mu guards it.
type loosePages map[int64]*loosePage

// loosePage is one reply. Its address tells it from a later one for the same page.
type loosePage struct{ bytes []byte }

// read notes that the kernel gets pages anew. With loose, no lease covers p, their bytes. It returns those for dropped.
func (l *loosePages) read(pages span, p []byte, loose bool) loosePages {
	for at := pages.from; len(*l) > 0 && at < pages.to; at += pageBytes {
		delete(*l, at)
	}
	if !loose || len(p) == 0 {
		return nil
	}
	if *l == nil {
		*l = loosePages{}
	}
	added := loosePages{}
	for i := 0; i < len(p); i += int(pageBytes) {
		at, page := pages.from+int64(i), &loosePage{make([]byte, pageBytes)}
		copy(page.bytes, p[i:])
		(*l)[at], added[at] = page, page
	}
	return added
}

// dropped forgets pages that the kernel has not read again.
func (l loosePages) dropped(pages loosePages) {
	for at, page := range pages {
		if l[at] == page {
			delete(l, at)
		}
	}
}

// any reports whether one of some pages is loose.
func (l loosePages) any(pages span) bool {
	for at := pages.from; len(l) > 0 && at < pages.to; at += pageBytes {
		if l[at] != nil {
			return true
		}
	}
	return false
}

// swap returns what a part of a page had before the stores that made it p; nil if the page is not loose.
func (l loosePages) swap(p []byte, off int64) (base []byte) {
	page := l[off&^(pageBytes-1)]
	if page == nil {
		return nil
	}
	part := page.bytes[off%pageBytes:][:len(p)]
	base = slices.Clone(part)
	copy(part, p)
	return base
}

// writeLoose is writeStored for bytes of which some are in loose pages. Of those it takes over only what programs have changed.
func (f *File) writeLoose(ctx context.Context, p []byte, off int64) error {
	in, l := f.in, f.in.fs.leases
	for len(p) > 0 {
		part := p[:min(len(p), int(pageBytes-off%pageBytes))]
		l.mu.Lock()
		base := in.pages.loose.swap(part, off)
		l.mu.Unlock()
		if base == nil {
			if _, err := f.writeStored(ctx, part, off, nil); err != nil {
				return err
			}
		} else {
			for _, g := range differences(part, base) {
				if err := in.store(ctx, stored{off: off + int64(g.from), data: part[g.from:g.to], base: base[g.from:g.to]}); err != nil {
					return err
				}
			}
		}
		p, off = p[len(part):], off+int64(len(part))
	}
	return nil
}
