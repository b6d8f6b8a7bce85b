package query

import (
	"dfs"
	"dfs/meta"
)

// OnlyAppends fails with EPERM if a commit gives an append-only file other data where it has some.
func OnlyAppends(v meta.View, f *meta.FileCommit) error {
	attr, err := v.GetAttr(f.Ino)
	if err != nil || f.Move || attr.Flags&dfs.FlagAppendOnly == 0 {
		return meta.FailureOf(err)
	}
	for _, e := range f.Extents {
		for at := e.Off; at < min(e.End(), attr.Size); {
			list, _, err := v.Extents(f.Ino, at, 1)
			if err != nil {
				return err
			}
			if len(list) == 0 || list[0].Off >= e.End() {
				break
			}
			old := list[0]
			if old.Chunk != e.Chunk || old.Record != e.Record || old.Off-uint64(old.Start) != e.Off-uint64(e.Start) {
				return dfs.EPERM
			}
			at = max(old.End(), at+1)
		}
	}
	return nil
}
