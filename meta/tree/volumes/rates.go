package volumes

import (
	"context"
	"strings"

	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/volumepb"
)

// This file ties volumes to their rate limits.

// Rates is the part of the term that keeps rate limits.
type Rates interface {
	Check(context.Context, *adminpb.RateLimit) error
	Begin(context.Context, *adminpb.RateLimit) error
	End(ctx context.Context, volume string) error
}

// limitOf returns the limit that a request asks for; nil: none.
func limitOf(req *volumepb.CreateVolumeRequest) *adminpb.RateLimit {
	if req.ReadRate == 0 && req.WriteRate == 0 && req.OperationsRate == 0 {
		return nil
	}
	return &adminpb.RateLimit{Kind: adminpb.RateLimit_VOLUME, Name: []byte(req.Name), Read: req.ReadRate, Write: req.WriteRate, Operations: req.OperationsRate}
}

// Named lists the volumes with a name, an id or a claim, as limits without rates. A folder that the driver has not made counts
// while a node mounts it.
func (l *Leader) Named(ctx context.Context, name string) (found []*adminpb.RateLimit, err error) {
	add := func(own, id, claim string) {
		_, short, _ := strings.Cut(claim, "/")
		if strings.EqualFold(own, name) || id == name || strings.EqualFold(claim, name) || strings.EqualFold(short, name) {
			found = append(found, &adminpb.RateLimit{Kind: adminpb.RateLimit_VOLUME, Name: []byte(own), Volume: id, Claim: claim})
		}
	}
	err = l.group.ReadLong(ctx, func(v meta.View) error {
		return v.EachVolume(0, func(x *meta.Volume) (bool, error) {
			shown := l.describe(state{Volume: x})
			add(shown.Name, shown.Id, shown.Claim)
			return true, nil
		})
	})
	for _, a := range l.admitted.all() {
		if folder := a.Admission.Volume; strings.HasPrefix(folder, "/") {
			add(folder, folder, a.Admission.Claim)
		}
	}
	return found, err
}
