package diskcache

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"math/bits"
	"os"
	"slices"
	"syscall"
	"time"

	"dfs"
	"dfs/internal/disk"
)

// A chunk has bytes of many files, so pins are by page. The other pages of the chunk are evicted as usual, by punching holes.

// pinSuffix ends the name of the file that has the pinned pages of a chunk, as a pageSet.
const pinSuffix = ".pin"

// pageSet has a bit for each page of a chunk; nil is empty. Nothing changes one in place.
type pageSet []byte

// pageRange is the pages from first on, and before end.
type pageRange struct{ first, end int64 }

func (r Record) pageRange(from, to int) pageRange {
	first, _ := r.place(from)
	return pageRange{first, first + int64(dfs.Pages(to-from))}
}

func (s pageSet) has(page int64) bool { return page/8 < int64(len(s)) && s[page/8]>>(page%8)&1 != 0 }

func (s pageSet) covers(r pageRange) bool {
	for r.first < r.end && s.has(r.first) {
		r.first++
	}
	return r.first == r.end
}

func (s pageSet) with(n name, r pageRange) pageSet {
	more := make(pageSet, n.pages()/8)
	copy(more, s)
	for page := r.first; page < min(r.end, n.pages()); page++ {
		more[page/8] |= 1 << (page % 8)
	}
	return more
}

// space returns the bytes of the pages, and of their part of the table.
func (s pageSet) space() (bytes int64) {
	for part := range slices.Chunk(s, dfs.PageBytes/sumBytes/8) {
		pages := 0
		for _, b := range part {
			pages += bits.OnesCount8(b)
		}
		bytes += int64(pages+min(pages, 1)) * dfs.PageBytes
	}
	return bytes
}

// pins is the pinned pages of a chunk. Only the last warm-up can take its own back, so none ends a pin that another one needs.
type pins struct {
	pages  pageSet
	last   time.Time // Warming.Since
	before pageSet   // that warm-up
}

func (c *Cache) pinsOf(n name) (p pins, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.chunks[n]; e != nil {
		return e.pins, true
	}
	return p, false
}

func (c *Cache) notePins(n name, p pins) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.chunks[n]; e != nil {
		e.pins = p
		c.resizeLocked(e, e.bytes, p.pages.space())
	}
}

// loadPins takes over the pins of an earlier cache. If their file does not tell the pages, as that of an older mount, all are pinned.
func (c *Cache) loadPins(n name) {
	pages, err := disk.ReadFile(c.cfg.FS, c.files.path(n)+pinSuffix, n.pages()/8)
	if err != nil || int64(len(pages)) != n.pages()/8 {
		pages = slices.Repeat([]byte{0xff}, int(n.pages()/8))
	}
	c.notePins(n, pins{pages: pages})
}

// storePins replaces the pins of a chunk, within Cache.change.
func (c *Cache) storePins(n name, p pins) error {
	err := c.files.writePins(n, p.pages)
	if err == nil {
		c.notePins(n, p)
	}
	return err
}

func (f *files) writePins(n name, pages pageSet) error {
	if pages == nil {
		if err := f.fs.Remove(f.path(n) + pinSuffix); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	file, err := f.fs.OpenFile(f.path(n)+pinSuffix, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(pages, 0)
	return cmp.Or(err, file.Close())
}

// pin keeps pages until Unpin or Drop, also for later caches.
func (c *Cache) pin(ctx context.Context, n name, r pageRange, warmUp time.Time) error {
	return c.change(ctx, n, func() error {
		p, known := c.pinsOf(n)
		if table, err := c.files.table(n, r); table == nil || !known || ctx.Err() != nil { // a later warm-up may have evicted them
			return cmp.Or(err, context.Cause(ctx), errDropped)
		}
		if !p.last.Equal(warmUp) {
			p.last, p.before = warmUp, p.pages
		}
		p.pages = p.pages.with(n, r)
		return c.storePins(n, p)
	})
}

func (c *Cache) pinned() []name {
	c.mu.Lock()
	defer c.mu.Unlock()
	chunks := c.chunks
	return slices.DeleteFunc(slices.Collect(maps.Keys(chunks)), func(n name) bool { return chunks[n].pins.pages == nil })
}

// Unpin ends the pins that the warm-up with a Warming.Since has added, or with the zero time all pins. Their pages stay until others
// need the space, so pinning a file again fetches only what has moved.
func (c *Cache) Unpin(ctx context.Context, warmUp time.Time) error {
	err, pinned := c.usable(), c.pinned()
	for i := 0; i < len(pinned) && err == nil; i++ {
		n := pinned[i]
		err = c.await(ctx, func() error { return c.unpin(ctx, n, warmUp) })
	}
	return err
}

func (c *Cache) unpin(ctx context.Context, n name, warmUp time.Time) error {
	return c.change(ctx, n, func() error {
		if warmUp.IsZero() {
			return c.storePins(n, pins{})
		} else if p, _ := c.pinsOf(n); p.last.Equal(warmUp) {
			return c.storePins(n, pins{pages: p.before})
		}
		return nil
	})
}

// shrink brings the cache within a limit that is lower than the last time. Pinned chunks go last, and only for a limit
// that somebody has chosen: the default falls whenever other programs fill the disk.
func (c *Cache) shrink() {
	had, pinned, ended := c.Stats().Pinned, c.pinned(), 0
	for ; errors.Is(c.reserve(c.ctx, 0, farFuture()), ErrFull) && c.cfg.Bytes > 0 && ended < len(pinned); ended++ {
		_ = c.unpin(c.ctx, pinned[ended], time.Time{}) // else the next one goes
	}
	c.mu.Lock()
	c.stats.Limit = cmp.Or(c.cfg.Bytes, max(c.stats.Limit, c.stats.Pinned))
	c.mu.Unlock()
	if ended > 0 {
		c.cfg.Logger.Warn("some pins have ended, because they exceed disk-cache-size", "dir", c.cfg.Dir, "pinned_before", had, "pinned", c.Stats().Pinned)
	}
}

// trim evicts the pages of a chunk that are not pinned, within Cache.change. What the disk cannot free counts as pinned.
func (c *Cache) trim(n name, keep pageSet) error {
	err := c.files.trim(n, keep)
	c.measure(n)
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.chunks[n]; e != nil {
		c.resizeLocked(e, e.bytes, e.bytes)
	}
	if errors.Is(err, syscall.EOPNOTSUPP) || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (f *files) trim(n name, keep pageSet) error {
	file, err := f.fs.OpenFile(f.path(n), os.O_RDWR)
	if err != nil {
		return err
	}
	table := make([]byte, n.pages()*sumBytes)
	_, err = file.ReadAt(table, 0)
	for first, end := int64(0), int64(0); first < n.pages() && err == nil; first = end + 1 {
		for end = first; end < n.pages() && !keep.has(end); {
			end++
		}
		if sums := table[first*sumBytes : end*sumBytes]; len(sums) == 0 || slices.Max(sums) == 0 {
			continue
		}
		if err = file.Punch(first*sumBytes, (end-first)*sumBytes); err == nil { // first, or the pages would look damaged
			err = file.Punch(int64(len(table))+first*dfs.PageBytes, (end-first)*dfs.PageBytes)
		}
	}
	return cmp.Or(err, file.Close())
}
