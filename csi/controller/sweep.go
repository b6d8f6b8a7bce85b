package controller

import (
	"context"
	"log/slog"
	"regexp"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"dfs/csi/kube"
	"dfs/internal/wait"
	"dfs/proto/volumepb"
)

const (
	sweepEvery   = 30 * time.Second
	orphanAfter  = 10 * time.Minute
	orphansNamed = 20

	troubleReason = "VolumeUnhealthy"
)

// sweeper looks at all volumes from time to time. It cancels clones that nobody waits for, and reports trouble on claims.
type sweeper struct {
	masters *masters
	kube    *kube.Client
	self    kube.Reference // the controller's pod
	uses    *uses
	warner  *warner
	logger  *slog.Logger
}

func (s *sweeper) run(ctx context.Context) {
	for wait.For(ctx, sweepEvery) {
		s.sweep(ctx)
	}
}

func (s *sweeper) sweep(ctx context.Context) {
	claims, volumes := map[string]kube.Reference{}, s.uses.volumes.All()
	known, orphans := map[string]bool{}, []string{} // handles of PersistentVolumes; volumes without one
	for _, v := range volumes {
		known[v.Spec.CSI.Handle] = true
	}
	for _, c := range s.uses.claims.All() {
		if v := bound(c, volumes); v != nil {
			claims[v.Spec.CSI.Handle] = c.As("PersistentVolumeClaim")
		}
	}
	for req := (&volumepb.ListVolumesRequest{}); ; {
		page, err := call(ctx, s.masters, volumepb.VolumesClient.ListVolumes, req)
		if err != nil {
			for _, claim := range claims {
				s.warner.warn(claim, "ClusterUnreachable", status.Convert(err).Message())
			}
			return
		}
		for _, v := range page.Volumes {
			if claim, has := claims[v.Id]; has && v.Trouble != "" {
				s.warner.warn(claim, troubleReason, v.Trouble)
			} else if !has && !v.Ready {
				s.cancel(ctx, v.Name, v.Claim)
			} else if volumes != nil && !known[v.Id] && time.Since(time.Unix(v.Made, 0)) > orphanAfter {
				orphans = append(orphans, v.Name)
			}
		}
		if req.After = page.Next; req.After == "" {
			break
		}
	}
	// A provisioner that gives up after a lost reply leaves such a volume. It looks like one that an admin has retained.
	if len(orphans) > 0 {
		s.warner.warn(s.self, "OrphanedVolumes", "these volumes have no PersistentVolume; 'dfs volumes remove' frees those that you do not need: "+
			strings.Join(orphans[:min(len(orphans), orphansNamed)], " "))
	}
}

// claimUID matches the end of the name that the provisioner gives a volume.
var claimUID = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// cancel ends an unfinished clone if its claim is gone, and reports whether it has.
// It asks Kubernetes itself, because a mirror can lag.
func (s *sweeper) cancel(ctx context.Context, name, claim string) bool {
	namespace, claimName, known := strings.Cut(claim, "/")
	if !known {
		return false
	}
	var c kube.Claim
	err := s.kube.Get(ctx, kube.Named(kube.In(namespace, "persistentvolumeclaims"), claimName), &c)
	uid := claimUID.FindString(name)
	if replaced := err == nil && uid != "" && uid != c.UID; !replaced && !kube.IsNotFound(err) {
		return false
	}
	// The clone may have ended meanwhile. Its PersistentVolume then decides what becomes of it.
	if err := s.kube.Get(ctx, kube.Named(kube.Volumes, name), nil); !kube.IsNotFound(err) {
		return false
	}
	if _, err := call(ctx, s.masters, volumepb.VolumesClient.DeleteVolume, &volumepb.DeleteVolumeRequest{Name: name}); err != nil {
		s.logger.Warn("cannot cancel a clone whose claim is gone; trying again", "claim", claim, "err", status.Convert(err).Message())
		return false
	}
	s.logger.Info("a clone is cancelled, because its claim is gone", "claim", claim)
	return true
}
