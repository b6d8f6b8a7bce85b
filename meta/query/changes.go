package query

import (
	"cmp"
	"errors"

	"dfs"
	"dfs/meta"
)

// A walk costs as much as the tree, and a guide as much as the changes of the whole subvolume. Either can be far cheaper. So a
// guide may follow as many changes as the tree has names, which are counted only as far as that needs.

// Scout makes the guide for a folder, or returns nil if there can be none. It calls step for each change that it follows, and
// fails with it.
type Scout func(top dfs.Ino, step func() error) (Guide, error)

// guideSteps is what a guide may cost in any case.
const guideSteps = 256

var (
	errCostly   = errors.New("query: the guide costs more than the walk")
	errUnguided = errors.New("query: the result depends on names that the guide passes over")
)

// guide returns nil if the comparison has to meet all names. The scout may be nil.
func (scout Scout) guide(from meta.View, top *Difference, stop func() error) (Guide, error) {
	if scout == nil || !top.folders() || top.Old.Ino != top.New.Ino || top.New.Nlink == 0 {
		return nil, nil
	}
	tree, steps := nameCount{v: from, todo: []dfs.Ino{top.Old.Ino}}, uint64(0)
	guide, err := scout(top.Old.Ino, func() error {
		for steps++; steps > guideSteps+tree.names; {
			if more, err := tree.next(); err != nil || !more {
				return cmp.Or(err, errCostly)
			}
		}
		return stop()
	})
	if errors.Is(err, errCostly) {
		return nil, nil
	}
	return guide, err
}

// Changes is Compare for the names that differ or are left out, in the same order. It ends when stop fails.
func Changes(from, to meta.View, top Difference, scout Scout, stop func() error, fn func(Difference) error) error {
	guide, err := scout.guide(from, &top, stop)
	if err != nil {
		return err
	}
	met, reported := 0, 0
	report := func(d Difference, same bool) error {
		if same && !d.LeftOut {
			return stop()
		}
		if met++; met <= reported { // the guided pass has
			return nil
		}
		reported = met
		return cmp.Or(fn(d), stop())
	}
	if err := guide.compare(from, to, top, report); !errors.Is(err, errUnguided) {
		return err
	}
	met = 0
	return Compare(from, to, top, report)
}
