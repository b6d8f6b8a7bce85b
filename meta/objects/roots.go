package objects

import (
	"context"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"dfs/meta"
	"dfs/meta/keys"
	"dfs/proto/metapb"
)

// roots has the folders of all buckets and access keys. Such a folder may lie in another bucket, and must not go with its last key.
type roots struct {
	changes atomic.Uint64 // of the registry
	known   atomic.Pointer[rootsAfter]
}

type rootsAfter struct {
	changes uint64
	keys.Roots
}

// allRoots reads the registry again if that has changed.
func (l *Leader) allRoots(ctx context.Context) (keys.Roots, error) {
	changes := l.roots.changes.Load()
	if known := l.roots.known.Load(); known != nil && known.changes == changes {
		return known.Roots, nil
	}
	all, key, bucket := keys.Roots{Paths: map[string]bool{}, Folders: map[uint64]bool{}}, &metapb.AccessKey{}, &metapb.Bucket{}
	for table, into := range map[uint32]proto.Message{meta.AccessKeyTable: key, meta.BucketTable: bucket} {
		_, err := l.eachEntry(ctx, table, func(e meta.Entry) error {
			err := proto.Unmarshal(e.Value, into)
			all.Paths[string(key.Actor.GetPath())], all.Paths[string(bucket.Path)] = true, true
			all.Folders[key.Actor.GetFolder()], all.Folders[bucket.Folder] = true, true
			return err
		})
		if err != nil {
			return all, err
		}
	}
	l.roots.known.Store(&rootsAfter{changes, all})
	return all, nil
}
