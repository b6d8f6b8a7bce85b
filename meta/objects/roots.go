package objects

import (
	"context"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"dfs/meta"
	"dfs/proto/metapb"
)

// roots has the paths of all buckets and access keys. Such a folder may lie in another bucket, and must not go with its last key.
type roots struct {
	changes atomic.Uint64 // of the registry
	known   atomic.Pointer[rootsAfter]
}

type rootsAfter struct {
	changes uint64
	paths   map[string]bool
}

// rootPaths reads the registry again if that has changed.
func (l *Leader) rootPaths(ctx context.Context) (map[string]bool, error) {
	changes := l.roots.changes.Load()
	if known := l.roots.known.Load(); known != nil && known.changes == changes {
		return known.paths, nil
	}
	paths, key, bucket := map[string]bool{}, &metapb.AccessKey{}, &metapb.Bucket{}
	for table, into := range map[uint32]proto.Message{meta.AccessKeyTable: key, meta.BucketTable: bucket} {
		_, err := l.eachEntry(ctx, table, func(e meta.Entry) error {
			err := proto.Unmarshal(e.Value, into)
			paths[string(key.Actor.GetPath())], paths[string(bucket.Path)] = true, true
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	l.roots.known.Store(&rootsAfter{changes, paths})
	return paths, nil
}
