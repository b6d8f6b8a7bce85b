package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
)

// A folder gets no schedule while a hard link crosses its border, but older versions allowed that. The leader can neither
// split such a file nor overrule the schedule without harm, so it tells the admin which names the snapshots lack.

// Times of the search for these names, which reads the whole file system.
const (
	crossingsEvery = 30 * time.Second
	crossingsPause = 100 // times the length of the last search, at least
)

// crossings is the names whose files belong to another area than their folders.
type crossings struct {
	some    bool
	lacking meta.LeftOut // those that a scheduled snapshot of their folder lacks
	border  dfs.Ino      // an area whose border one of these crosses
}

func findCrossings(v meta.View, stop func() error) (c crossings, err error) {
	omitted := map[[2]dfs.Ino]bool{}
	err = v.EachCrossing(stop, func(path string, ofName, ofFile dfs.Ino) (err error) {
		sides := [2]dfs.Ino{ofName, ofFile}
		if _, known := omitted[sides]; !known {
			omitted[sides], err = omits(v, ofName, ofFile)
		}
		if c.some = true; omitted[sides] {
			c.lacking.Add(path)
			c.border = cmp.Or(c.border, ofFile, ofName)
		}
		return err
	})
	return c, err
}

// omits reports whether a scheduled snapshot has the area of a name, and lacks the area of its file.
func omits(v meta.View, ofName, ofFile dfs.Ino) (bool, error) {
	list, err := v.SnapshotsOf(ofName)
	for i := range list {
		if has, err := v.Covers(&list[i], ofFile); err != nil || !has && list[i].Scheduled() {
			return true, err
		}
	}
	return false, err
}

// watchCrossings searches until the term ends.
func (k *Keeper) watchCrossings() {
	var clean []dfs.Ino // no link crosses a border while these are the areas with links
	for pause := crossingsEvery; wait.For(k.ctx, pause); {
		began := time.Now()
		k.term.Log("cannot look for hard links that snapshots lack", k.node.Frozen(func(v meta.View) error {
			schedules, err := v.Schedules(0, 1)
			var areas []dfs.Ino
			if err == nil && len(schedules) > 0 {
				areas, err = v.AreasWithLinks()
			}
			var found crossings
			if err == nil && len(areas) > 0 && !slices.Equal(areas, clean) {
				if found, err = findCrossings(v, k.ctx.Err); err == nil && !found.some {
					clean = areas
				}
			}
			if err == nil {
				k.noteCrossings(v, found)
			}
			return err
		}))
		pause = max(crossingsEvery, crossingsPause*time.Since(began))
	}
}

// noteCrossings puts the names only into the log, because users can read the status.
func (k *Keeper) noteCrossings(v meta.View, found crossings) {
	message := ""
	if found.lacking.Count > 0 {
		folder, _ := freeCommand(v, found.border)
		message = fmt.Sprintf("scheduled snapshots lack hard links that cross a subvolume boundary, such as that of %s: %d in all", folder, found.lacking.Count)
	}
	if message != "" && message != k.Incomplete() {
		k.term.Logger().Warn("scheduled snapshots lack hard links", "names", fmt.Sprint(&found.lacking))
	}
	k.incomplete.Store(message)
}

// Incomplete says which hard links the scheduled snapshots lack. It is empty if they lack none.
func (k *Keeper) Incomplete() string {
	message, _ := k.incomplete.Load().(string)
	return message
}
