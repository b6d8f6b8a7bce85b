package meta

import (
	"dfs"
	"dfs/meta/versions"
)

func (o *Rmdir) apply(tx *tx) (Reply, error) {
	switch o.Name {
	case ".":
		return Reply{}, dfs.EINVAL
	case "..":
		return Reply{}, dfs.ENOTEMPTY
	}
	if o.Parent.InTrash() {
		return Reply{}, tx.removeTrashed(o.Parent.Real(), o.Name, true)
	}
	v, err := tx.victim(o.Parent, o.Name)
	switch {
	case err != nil:
		return Reply{}, err
	case !v.in.IsDir():
		return Reply{}, dfs.ENOTDIR
	case v.in.Size > 0:
		return Reply{}, dfs.ENOTEMPTY
	}
	if err := versions.MayRemoveFolder(tx.t, v.in); err != nil {
		return Reply{}, err
	}
	return Reply{}, tx.remove(v, -1)
}
