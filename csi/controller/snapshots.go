package controller

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/types/known/timestamppb"

	"dfs/csi/plugin"
	"dfs/proto/volumepb"
)

func snapshot(s *volumepb.Snapshot) *csi.Snapshot {
	return &csi.Snapshot{SnapshotId: s.Id, SourceVolumeId: s.Volume, SizeBytes: int64(s.Bytes), CreationTime: timestamppb.New(time.Unix(0, s.Time)), ReadyToUse: true}
}

func (s *service) CreateSnapshot(ctx context.Context, req *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	if err := cmp.Or(plugin.Need("name", req.Name), made(req.SourceVolumeId)); err != nil {
		return nil, err
	}
	for key := range req.Parameters {
		if !strings.HasPrefix(key, sidecarPrefix) {
			return nil, plugin.Invalid("the snapshot class has the parameter %.40q: remove it, because snapshots of dfs take none", key)
		}
	}
	created, err := call(ctx, s.masters, volumepb.VolumesClient.CreateSnapshot, &volumepb.CreateSnapshotRequest{Name: req.Name, Volume: req.SourceVolumeId})
	if err != nil {
		return nil, err
	}
	return &csi.CreateSnapshotResponse{Snapshot: snapshot(created)}, nil
}

func (s *service) DeleteSnapshot(ctx context.Context, req *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	if err := plugin.Need("snapshot_id", req.SnapshotId); err != nil {
		return nil, err
	}
	_, err := call(ctx, s.masters, volumepb.VolumesClient.DeleteSnapshot, &volumepb.DeleteSnapshotRequest{Id: req.SnapshotId})
	return &csi.DeleteSnapshotResponse{}, err
}

func (s *service) ListSnapshots(ctx context.Context, req *csi.ListSnapshotsRequest) (*csi.ListSnapshotsResponse, error) {
	if req.MaxEntries < 0 {
		return nil, plugin.Invalid("max_entries is negative")
	}
	page, err := call(ctx, s.masters, volumepb.VolumesClient.ListSnapshots,
		&volumepb.ListSnapshotsRequest{Id: req.SnapshotId, Volume: req.SourceVolumeId, After: req.StartingToken, Limit: uint32(req.MaxEntries)})
	reply := &csi.ListSnapshotsResponse{NextToken: page.GetNext()}
	for _, one := range page.GetSnapshots() {
		reply.Entries = append(reply.Entries, &csi.ListSnapshotsResponse_Entry{Snapshot: snapshot(one)})
	}
	return reply, wrongToken(err)
}
