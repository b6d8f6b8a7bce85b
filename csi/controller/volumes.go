package controller

import (
	"cmp"
	"context"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/csi/plugin"
	"dfs/proto/volumepb"
)

// service answers the sidecars.
type service struct {
	csi.UnimplementedControllerServer
	masters   *masters
	creations *creations
}

func (s *service) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	reply := &csi.ControllerGetCapabilitiesResponse{}
	for _, t := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_LIST_VOLUMES,
		csi.ControllerServiceCapability_RPC_GET_VOLUME,
		csi.ControllerServiceCapability_RPC_GET_VOLUME_HEALTH,
		csi.ControllerServiceCapability_RPC_GET_CAPACITY,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		csi.ControllerServiceCapability_RPC_CLONE_VOLUME,
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
		csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
	} {
		reply.Capabilities = append(reply.Capabilities,
			&csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: t}}})
	}
	return reply, nil
}

func (s *service) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	if err := cmp.Or(plugin.Need("name", req.Name), plugin.CheckCapabilities(req.VolumeCapabilities...)); err != nil {
		return nil, err
	}
	create, attributes, err := readClass(req.Parameters)
	if err != nil {
		return nil, err
	}
	if create.Bytes, err = size(req.CapacityRange); err != nil {
		return nil, err
	}
	create.Name = req.Name
	create.SourceVolume, create.SourceSnapshot = req.VolumeContentSource.GetVolume().GetVolumeId(), req.VolumeContentSource.GetSnapshot().GetSnapshotId()
	create.View = create.SourceSnapshot != "" && plugin.OnlyRead(req.VolumeCapabilities...)
	if req.VolumeContentSource != nil && create.SourceVolume == "" && create.SourceSnapshot == "" {
		return nil, plugin.Invalid("the source names neither a volume nor a snapshot")
	}
	if err := s.creations.begin(ctx, create.Name, create.Claim); err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	v, err := call(ctx, s.masters, volumepb.VolumesClient.CreateVolume, create)
	if status.Code(err) == codes.Aborted && s.creations.cancel(ctx, create.Name, create.Claim) {
		return nil, status.Error(codes.NotFound, "the claim is gone, so its clone is cancelled")
	}
	if err != nil {
		return nil, err
	}
	if !v.RateLimited && (create.ReadRate > 0 || create.WriteRate > 0 || create.OperationsRate > 0) {
		// This code makes Kubernetes repeat the call, and delete the volume if its claim goes meanwhile.
		return nil, status.Error(codes.Unavailable, "the class has a rate, and the masters are of a version without rate limits: update them")
	}
	made := volume(v)
	made.VolumeContext = attributes
	return &csi.CreateVolumeResponse{Volume: made}, nil
}

func volume(v *volumepb.Volume) *csi.Volume {
	out := &csi.Volume{VolumeId: v.Id, CapacityBytes: int64(v.Bytes)}
	switch {
	case v.SourceSnapshot != "":
		out.ContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: v.SourceSnapshot}}}
	case v.SourceVolume != "":
		out.ContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: v.SourceVolume}}}
	}
	return out
}

// made returns an error unless an id is one that the driver may have made. It leaves folders that existed before as they are.
func made(id string) error {
	if strings.HasPrefix(id, "/") {
		return plugin.Invalid("%.200q is a folder that the driver has not made, so the driver only mounts it: use the dfs command for this", id)
	}
	return plugin.Need("volume_id", id)
}

func (s *service) DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	if err := made(req.VolumeId); err != nil {
		return nil, err
	}
	_, err := call(ctx, s.masters, volumepb.VolumesClient.DeleteVolume, &volumepb.DeleteVolumeRequest{Id: req.VolumeId})
	return &csi.DeleteVolumeResponse{}, err
}

func (s *service) ControllerExpandVolume(ctx context.Context, req *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	bytes, err := size(req.CapacityRange)
	if req.CapacityRange == nil {
		err = plugin.Need("capacity_range", "")
	}
	if err := cmp.Or(made(req.VolumeId), err); err != nil {
		return nil, err
	}
	v, err := call(ctx, s.masters, volumepb.VolumesClient.ExpandVolume, &volumepb.ExpandVolumeRequest{Id: req.VolumeId, Bytes: bytes})
	return &csi.ControllerExpandVolumeResponse{CapacityBytes: int64(v.GetBytes())}, err
}

func (s *service) get(ctx context.Context, id string) (*volumepb.Volume, error) {
	if err := made(id); err != nil {
		return nil, err
	}
	return call(ctx, s.masters, volumepb.VolumesClient.GetVolume, &volumepb.GetVolumeRequest{Id: id})
}

func (s *service) ValidateVolumeCapabilities(ctx context.Context, req *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	if len(req.VolumeCapabilities) == 0 {
		return nil, plugin.CheckCapabilities()
	}
	v, err := s.get(ctx, req.VolumeId)
	if err != nil {
		return nil, err
	}
	if err := plugin.CheckCapabilities(req.VolumeCapabilities...); err != nil {
		return &csi.ValidateVolumeCapabilitiesResponse{Message: status.Convert(err).Message()}, nil
	}
	if v.View && !plugin.OnlyRead(req.VolumeCapabilities...) {
		return &csi.ValidateVolumeCapabilitiesResponse{Message: "the volume shows a snapshot, so it is read-only"}, nil
	}
	return &csi.ValidateVolumeCapabilitiesResponse{Confirmed: &csi.ValidateVolumeCapabilitiesResponse_Confirmed{
		VolumeContext: req.VolumeContext, VolumeCapabilities: req.VolumeCapabilities,
	}}, nil
}

func (s *service) ControllerGetVolume(ctx context.Context, req *csi.ControllerGetVolumeRequest) (*csi.ControllerGetVolumeResponse, error) {
	v, err := s.get(ctx, req.VolumeId)
	if err != nil {
		return nil, err
	}
	return &csi.ControllerGetVolumeResponse{Volume: volume(v), Status: &csi.ControllerGetVolumeResponse_VolumeStatus{}}, nil
}

func (s *service) ControllerGetVolumeHealth(ctx context.Context, req *csi.ControllerGetVolumeHealthRequest) (*csi.ControllerGetVolumeHealthResponse, error) {
	v, err := s.get(ctx, req.VolumeId)
	if err != nil {
		return nil, err
	}
	health := &csi.VolumeHealth{VolumeId: v.Id}
	if v.Trouble != "" {
		health.HealthStatuses = []*csi.VolumeHealth_VolumeHealthEntry{{Status: csi.VolumeHealthErrorType_DEGRADED, Reason: troubleReason, Message: v.Trouble}}
	}
	return &csi.ControllerGetVolumeHealthResponse{VolumeHealth: health}, nil
}

func (s *service) ListVolumes(ctx context.Context, req *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error) {
	if req.MaxEntries < 0 {
		return nil, plugin.Invalid("max_entries is negative")
	}
	page, err := call(ctx, s.masters, volumepb.VolumesClient.ListVolumes, &volumepb.ListVolumesRequest{After: req.StartingToken, Limit: uint32(req.MaxEntries)})
	reply := &csi.ListVolumesResponse{NextToken: page.GetNext()}
	for _, v := range page.GetVolumes() {
		if v.Ready {
			reply.Entries = append(reply.Entries, &csi.ListVolumesResponse_Entry{Volume: volume(v)})
		}
	}
	return reply, wrongToken(err)
}

// wrongToken gives the refusal of a starting_token the code that CSI asks for.
func wrongToken(err error) error {
	if s := status.Convert(err); s.Code() == codes.InvalidArgument {
		return status.Error(codes.Aborted, s.Message())
	}
	return err
}

func (s *service) GetCapacity(ctx context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	class, _, err := readClass(req.Parameters)
	if err != nil {
		return nil, err
	}
	room, err := call(ctx, s.masters, volumepb.VolumesClient.Capacity, &volumepb.CapacityRequest{Policy: class.Policy})
	return &csi.GetCapacityResponse{AvailableCapacity: int64(room.GetBytes())}, err
}
