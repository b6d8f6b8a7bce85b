package daemon

import (
	"errors"
	"slices"
	"testing"
	"time"

	"dfs"
	"dfs/proto/adminpb"
)

func TestSnapshotsOfACopyCanBeHeldAndNoTimeMeansItsBase(t *testing.T) {
	withMirror(t, func(t *testing.T, source, target *testSite, id uint64) {
		ctx, state := t.Context(), target.now(id)
		if a, err := source.fs.Lookup(ctx, root, dfs.Ino(source.top).In(dfs.SlotSnapshots), time.Now().Format("@"+time.RFC3339)); !errors.Is(err, dfs.ENOENT) {
			t.Errorf("a time leads to inode %d: %v", a.Ino, err)
		}
		must(callAdmin(ctx, target.site, adminpb.AdminClient.HoldSnapshot, &adminpb.HoldSnapshotRequest{Number: state.Snapshot}))
		for _, release := range []bool{false, true} {
			must(callAdmin(ctx, source.site, adminpb.AdminClient.HoldSnapshot, &adminpb.HoldSnapshotRequest{Number: state.Base.Number, Release: release}))
			source.write("new", 1)
			target.now(id)
			list := must(callAdmin(ctx, source.site, adminpb.AdminClient.Snapshots, &adminpb.SnapshotsRequest{Target: &adminpb.Target{Folder: source.top}})).Snapshots
			if slices.ContainsFunc(list, func(s *adminpb.Snapshot) bool { return s.Number == state.Base.Number }) == release {
				t.Errorf("released: %v, and the snapshots are %v", release, list)
			}
		}
	})
}
