package history

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"dfs/meta/leftout"
)

// An obstacle says why a part of a removal stays in the trash. Its text takes the paths.
type obstacle string

const (
	nameTaken obstacle = "not restored, because the names are taken: %v. Rename what has them, and restore each by its path"
	ofOthers  obstacle = "not restored: files of other users in %v. Their owners or root can restore them"
	notPut    obstacle = "not restored: %v"
)

func (u *untrashing) leave(why obstacle, path string) {
	if u.left == nil {
		u.left = map[obstacle][]string{}
	}
	u.left[why] = append(u.left[why], path)
}

// leftOut names the parts of the removal that do not come back; nil if it is whole.
func (u *untrashing) leftOut() (err error) {
	for _, why := range slices.Sorted(maps.Keys(u.left)) {
		var names leftout.Names
		for _, path := range slices.Compact(slices.Sorted(slices.Values(u.left[why]))) {
			names.Add(path)
		}
		err = errors.Join(err, fmt.Errorf(string(why), &names))
	}
	return err
}
