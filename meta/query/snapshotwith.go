package query

import (
	"strings"

	"dfs"
	"dfs/meta"
)

// SnapshotWith finds a snapshot by its name or a time, among those that may have a path below a folder. It returns the first
// folder on that path that the snapshot has, and the rest of the path. So it also finds the snapshots of a removed folder.
func SnapshotWith(v meta.View, folder dfs.Ino, name, below string) (top dfs.Attr, rest string, err error) {
	if _, err := v.ExistingInode(folder); err != nil {
		return top, "", err
	}
	all := v.Within(0)
	p, err := all.TargetOf(folder, below)
	if err != nil {
		return top, "", err
	}
	list, err := all.SnapshotsFor(p)
	if err != nil {
		return top, "", err
	}
	s, err := meta.PickSnapshot(list, name)
	if err != nil {
		return top, "", err
	}
	if s.Area == 0 {
		top, err = v.GetAttr(folder.In(s.Slot()))
		return top, below, err
	}
	names := p.Names()
	for i := range len(names) + 1 {
		if top, err = all.Then(s.Number, p.Prefix(i)); err == nil {
			top, err = v.GetAttr(top.Ino.In(s.Slot()))
			return top, "/" + strings.Join(names[i:], "/"), err
		}
	}
	return top, "", err
}
