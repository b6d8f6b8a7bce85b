package rewrite

import (
	"context"

	"dfs"
	"dfs/meta"
)

// A file with several names has one policy. A conversion never lowers its redundancy below what any of its folders asks for.

// target returns the layout that a file gets in a folder, and how it is stored by that measure.
func (c *conversion) target(ctx context.Context, read reading, m member) (dfs.Layout, storage, error) {
	k, err := storageOf(read, m.ino, m.layout)
	if err != nil || k.links < 2 || m.layout.Parity() >= k.layout.Parity() {
		return m.layout, k, err
	}
	safest, err := c.safestLayouts(ctx, read)
	if l := safest[m.ino]; err == nil && l.Parity() > m.layout.Parity() {
		k, err = storageOf(read, m.ino, l)
		return l, k, err
	}
	return m.layout, k, err
}

// safestLayouts returns for each file with several names the policy of its folders with the most redundancy. No row leads
// from a file to its folders, so it reads all names, once for a job.
func (c *conversion) safestLayouts(ctx context.Context, read reading) (map[dfs.Ino]dfs.Layout, error) {
	c.searching.Lock()
	defer c.searching.Unlock()
	if c.safest != nil {
		return c.safest, nil
	}
	found := map[dfs.Ino]dfs.Layout{}
	for places := []meta.Place{{Ino: dfs.RootIno}}; ctx.Err() == nil; {
		p, err := nextPart(read, places)
		if err != nil {
			return nil, err
		}
		if p == nil {
			c.safest = found
			break
		}
		err = read(func(v meta.View) error {
			for _, m := range p.files {
				if attr, err := v.GetAttr(m.ino); meta.FailureOf(err) != nil {
					return err
				} else if attr.Nlink > 1 && m.layout.Parity() > found[m.ino].Parity() {
					found[m.ino] = m.layout
				}
			}
			return nil
		})
		if places = p.rest; err != nil {
			return nil, err
		}
	}
	return found, ctx.Err()
}
