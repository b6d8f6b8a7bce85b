package controller

import (
	"context"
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
	masters   *masters
	creations *creations
	self      kube.Reference // the controller's pod
	uses      *uses
	warner    *warner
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
				s.creations.cancel(ctx, v.Name, v.Claim)
			} else if volumes != nil && !known[v.Id] && time.Since(time.Unix(v.Made, 0)) > orphanAfter {
				orphans = append(orphans, v.Name)
			}
		}
		if req.After = page.Next; req.After == "" {
			break
		}
	}
	// An admin has retained these, or Kubernetes has lost their PersistentVolumes.
	if len(orphans) > 0 {
		s.warner.warn(s.self, "OrphanedVolumes", "these volumes have no PersistentVolume; 'dfs volumes remove' frees those that you do not need: "+
			strings.Join(orphans[:min(len(orphans), orphansNamed)], " "))
	}
}
