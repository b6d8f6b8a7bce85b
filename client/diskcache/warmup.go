package diskcache

import (
	"context"
	"errors"
	"io/fs"
	"syscall"
	"time"
)

// warmUp is what the newest warm-up needs. Its files share their chunks with others, so it can make every chunk a recently
// used one, and must then evict by page.
type warmUp struct {
	since     time.Time
	pages     map[name]pageSet
	untrimmed []name
}

// claim comes before a warm-up looks for pages. It waits for a trim that does not know of them.
func (c *Cache) claim(ctx context.Context, n name, r pageRange, since time.Time) error {
	ctx, cancel := context.WithTimeoutCause(ctx, orderWait, errLate)
	defer cancel()
	return c.change(ctx, n, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		w := &c.warmUp
		if w.pages == nil || since.After(w.since) {
			*w = warmUp{since: since, pages: map[name]pageSet{}}
		}
		if w.pages[n] == nil {
			w.untrimmed = append(w.untrimmed, n)
		}
		w.pages[n] = w.pages[n].with(n, r)
		return nil
	})
}

// trimNext evicts the other pages of a chunk that a warm-up uses. It reports false if no chunk is left.
func (c *Cache) trimNext(ctx context.Context, since time.Time) (bool, error) {
	c.mu.Lock()
	if !c.warmUp.since.Equal(since) || len(c.warmUp.untrimmed) == 0 {
		c.mu.Unlock()
		return false, nil
	}
	n := c.warmUp.untrimmed[0]
	c.warmUp.untrimmed = c.warmUp.untrimmed[1:]
	c.mu.Unlock()
	return true, c.change(ctx, n, func() error {
		c.mu.Lock()
		keep := c.warmUp.pages[n].with(n, pageRange{})
		c.mu.Unlock()
		pinned, _ := c.pinsOf(n)
		for i, bits := range pinned.pages {
			keep[i] |= bits
		}
		defer c.measure(n)
		if err := c.files.trim(n, keep); !errors.Is(err, syscall.EOPNOTSUPP) && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
}
