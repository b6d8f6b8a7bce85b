package restic

import (
	"context"
	"errors"
	"slices"
	"testing"

	"dfs"
	"dfs/internal/disk"
	"dfs/mirror/store"
	"dfs/mirror/tree"
)

func TestFirstTagsOutliveNewOnes(t *testing.T) {
	ctx := t.Context()
	r, err := create(ctx, store.NewFolder(disk.NewMem(), "/vault"), "pw", 2, 2)
	if err != nil {
		t.Fatal(err)
	}
	s, _, err := r.Backup(ctx, func(ctx context.Context, sink tree.Sink) error {
		return errors.Join(sink(ctx, &tree.Record{Kind: tree.Enter, Inode: tree.Inode{Mode: dfs.TypeDir}}), sink(ctx, &tree.Record{Kind: tree.Leave}))
	}, Options{Tags: []string{PrivateTag}})
	var f snapshotFile
	err = errors.Join(err, r.load(ctx, snapshotsDir, s.ID, &f))
	f.Tags = []string{"keep"}
	id, saveErr := r.save(ctx, snapshotsDir, f)
	tags, byDFS, readErr := r.FirstTags(ctx, f.snapshot(id))
	if err = errors.Join(err, saveErr, readErr); err != nil || !byDFS || !slices.Equal(tags, []string{PrivateTag}) {
		t.Errorf("%q, %v", tags, err)
	}
}
