package query

import (
	"errors"

	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// A walk costs as much as the tree, and a guide as much as the changes of the whole subvolume. Either can be far cheaper. So the
// walk begins, and now and then spends as much on a guide as it has cost itself.

// Guide has, by folder, the sorted hashes of the names that may differ or lead to a difference.
type Guide = map[dfs.Ino][]uint64

// guideSteps is what a guide may cost in any case.
const guideSteps = 256

var (
	errCostly   = errors.New("query: the guide costs more than the walk")
	errOtherWay = errors.New("query: the comparison goes on with or without a guide")
)

// Changes is Compare for the names that differ or are left out, in the same order. scout returns nil if there can be no guide.
// It calls step for each change that it follows, and fails with it.
func Changes(from, to meta.View, top Difference, scout func(step func() error) (Guide, error), fn func(Difference) error) error {
	var guide Guide
	reported, names, due := 0, 0, 1
	if !top.folders() || top.Old.Ino != top.New.Ino {
		due = 0
	}
	for {
		met, p := 0, &Pairs{guide: guide}
		guide = nil
		err := p.compare(from, to, top, func(d Difference, same bool) (err error) {
			if !same || d.LeftOut {
				if met++; met > reported { // else an earlier pass has
					reported, err = met, fn(d)
				}
			}
			if names++; err != nil || names != due {
				return err
			}
			steps := 0
			guide, err = scout(func() error {
				if steps++; steps > guideSteps+names {
					return errCostly
				}
				return nil
			})
			if errors.Is(err, errCostly) {
				due, err = 4*max(due, guideSteps), nil
			} else if guide != nil {
				err = errOtherWay
			}
			return err
		})
		if !errors.Is(err, errOtherWay) {
			return err
		}
	}
}

// guides reports whether the guide knows what differs in two folders.
func (p *Pairs) guides(d *Difference) bool {
	return p.guide != nil && d.folders() && d.Old.Ino == d.New.Ino
}

// eachGuided is eachEntry for the names of the guide.
func (p *Pairs) eachGuided(v meta.View, dir *dfs.Attr, fn func(*dfs.Entry) error) error {
	for _, hash := range p.guide[dir.Ino] {
		b, err := v.Rows.Get(row.Key2(row.KindDentry, uint64(dir.Ino), hash))
		var names []row.Dentry
		if b != nil {
			names, err = row.DecodeDentries(b)
		}
		for i := 0; err == nil && i < len(names); i++ {
			var in *row.Inode
			if in, err = v.InodeRow(names[i].Ino); err == nil && in != nil {
				err = fn(&dfs.Entry{Name: names[i].Name, Attr: v.AttrOf(in)})
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}
