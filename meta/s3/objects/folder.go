package objects

import (
	"dfs"
	"dfs/meta"
	"dfs/proto/metapb"
)

// FolderOf returns the folder of a bucket and its user, for the change feed. It does not have mounts send their changes first.
func (l *Leader) FolderOf(v meta.View, session uint64, bucket *metapb.Scope) (dfs.Ino, dfs.Cred, error) {
	scope, err := l.scope(session, bucket)
	if err != nil {
		return 0, dfs.Cred{}, err
	} else if scope.Snapshot != "" || scope.Uploads || scope.ByACL {
		return 0, dfs.Cred{}, dfs.EINVAL
	}
	k, err := l.open(v, scope)
	return k.Folder, scope.Cred, err
}
